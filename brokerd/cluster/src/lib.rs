//! Nodes that find each other and act as one broker.

pub mod cluster;

use brokerd_base::{alarms, blocking, boxed, config, http_client, metrics, registry, retain, router, tickets, time};
