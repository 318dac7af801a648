//! What this crate needs from the rest of the node.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::alarms::Board;
use brokerd_base::metrics::Counters;
use brokerd_base::registry::{Boxed, Candidate, Replayed, Service};
use brokerd_base::router::{Outbound, Outcome, Ticket};
use brokerd_base::time::NodeClock;
use bytes::Bytes;
use mqtt::MessageId;
use mqtt::message::SharedMessage;
use platform::watch;
use proto::peer::Call;
use store::{Delayed, Receipts, Replicas, SessionHead, Store};

use super::timeouts::Timeouts;
use super::view::{Former, Member};

/// The workers, and the file in which the view is saved. The methods of the same names in `Workers` have the details.
pub trait Host: Send + Sync {
    /// Replaces the file durably. May block.
    fn save(&self, text: &str) -> Result<(), String>;
    /// Whether the workers have begun to end. The other methods then return without having done their work.
    fn is_stopping(&self) -> bool;
    fn quiesce(&self) -> Boxed<'_, ()>;
    fn take_missed(&self) -> Boxed<'_, Vec<(Replayed, Vec<Arc<str>>)>>;
    fn outbox_rows(&self) -> Boxed<'_, Vec<MessageId>> {
        Box::pin(std::future::ready(Vec::new()))
    }
    fn commit(&self) -> Boxed<'_, bool>;
    fn begin_tenure(&self, tenure: u64) -> Boxed<'_, ()>;
    fn load_sessions(&self, heads: Vec<SessionHead>, receipts: Arc<Receipts>) -> Boxed<'_, ()>;
    fn load_delayed(&self, delayed: Vec<Delayed>) -> Boxed<'_, ()>;
    fn await_routes(&self) -> Boxed<'_, bool>;
    fn renew_bridge_epochs(&self) -> Boxed<'_, ()> {
        Box::pin(std::future::ready(()))
    }
    fn candidates(&self, all: bool) -> Boxed<'_, Vec<Candidate>>;
    fn client_hashes(&self, _hash: fn(&str) -> u64) -> Boxed<'_, Option<Vec<u64>>> {
        Box::pin(std::future::ready(None))
    }
    fn contest(&self, theirs: Vec<Candidate>, wins_ties: bool, counts_loss: bool) -> Boxed<'_, Vec<Candidate>>;
    fn concede(&self, losers: Vec<Candidate>, counts_loss: bool) -> Boxed<'_, ()>;
    fn replay(&self, messages: Arc<[Replayed]>) -> Boxed<'_, Vec<(usize, u64)>>;
    fn groups(&self, messages: Vec<SharedMessage>) -> Boxed<'_, Vec<Vec<Arc<str>>>>;
    fn pass_to_groups(&self, messages: Vec<(SharedMessage, Arc<str>, u64)>) -> Boxed<'_, ()>;
    fn settle_tickets(&self, tickets: Vec<(Ticket, Outcome)>);
    fn resume(&self, origins: Option<Vec<u64>>) -> Boxed<'_, ()>;
    fn evict(&self) -> Boxed<'_, ()>;
}

/// The links and the registrars. The methods of the same names in `Cluster` and `Claims` have the details.
pub trait Network: Send + Sync {
    fn generation(&self) -> u64;
    fn contacts(&self) -> Vec<Contact>;
    /// Changes whenever the contacts may have changed.
    fn changes(&self) -> watch::Receiver<u64>;
    /// Whether this node is in sync with all nodes that it has found, or has stopped waiting for that.
    fn is_ready(&self) -> bool;
    fn misses_member(&self) -> bool;
    fn ask<'a>(&'a self, node: &'a str, request: Call, deadline: Duration) -> Boxed<'a, Option<Bytes>>;
    fn set_service(&self, service: Service);
    fn set_members(&self, members: &[Member], former: &[Former]);
    fn set_offline(&self, nodes: Vec<String>);
    fn seal_routes(&self, _node: &str, _filters: Vec<String>, _is_last: bool) {}
    fn refuses_connections(&self, _node: &str) -> bool {
        false
    }
    fn expect_routes(&self, _filters: &[Arc<str>], _is_expected: bool) {}
    fn set_importing(&self, _is_importing: bool) {}
    fn take_in_doubt(&self) -> Vec<(Arc<str>, Outbound)>;
    /// Keeps messages until a member confirms that it has none only in memory. If it fails first, they are in doubt.
    fn keep_until_stored(&self, _member: &str, _messages: Vec<Outbound>) {}
    fn flush_members(&self) -> Boxed<'_, ()>;
    fn flush_members_reporting<'a>(&'a self, _report: &'a (dyn Fn(Vec<String>) + Sync)) -> Boxed<'a, ()> {
        self.flush_members()
    }
    fn retain(&self, message: &SharedMessage, stamp: u64);
    fn forget_owners(&self, removed: &[String]);
    fn pin(&self, members: Vec<String>, round: u64, announces_all: bool);
    fn unpin(&self);
    fn is_outlived(&self) -> bool;
    fn renew(&self) -> Boxed<'_, Vec<Outbound>>;
}

/// A peer, as the links see it.
#[derive(Clone, Debug)]
pub struct Contact {
    pub name: String,
    pub generation: u64,
    pub is_linked: bool,
    pub is_down: bool,
    /// Whether its process has announced its stop. A refused connection does not count: a firewall can cause it.
    pub has_ended: bool,
    pub ip: IpAddr,
    /// Whether it has replicas. `None` until it has reported that.
    pub replicates: Option<bool>,
    /// The form of the records that it reads.
    pub form: brokerd_base::legacy::Form,
}

pub struct Parts {
    pub node: String,
    pub zone: String,
    pub ip: IpAddr,
    /// Identifies this process in message ids.
    pub origin: u64,
    pub timeouts: Timeouts,
    pub time: NodeClock,
    pub host: Box<dyn Host>,
    pub network: Box<dyn Network>,
    pub store: Arc<Store>,
    pub replicas: Arc<dyn Replicas>,
    pub alarms: Arc<Board>,
    pub counters: Arc<Counters>,
}
