//! How nodes find each other: one contract for all discovery methods, the specifics of each, and whole nodes that know
//! only a DNS name or an etcd.

mod contract;
mod nodes;
mod outcomes;
mod particular;
mod place;
mod secured;
