//! How nodes find each other: one contract for all discovery methods, the specifics of each, and whole nodes that know
//! only a DNS name or an etcd.

mod contract;
mod etcd_tls;
mod formation;
mod methods;
mod nodes;
mod place;
