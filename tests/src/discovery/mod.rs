//! Services for node discovery: a DNS server, etcd, and a mock Kubernetes API. Each can be made to fail. All listen on
//! free loopback ports.

mod dns;
mod etcd;
mod kubernetes;

pub use dns::DnsServer;
pub use etcd::Etcd;
pub use kubernetes::{Kubernetes, TOKEN};
