//! Bridges of other brokers publish their status to `$SYS`, where only this broker may publish. Their wills for such
//! topics are dropped, so that the bridges can still connect.

use brokerd_base::metrics::Metric;
use mqtt::session::Negotiated;

use crate::listener::Connected;
use crate::worker::deliver::route::is_notice;
use crate::worker::shard::Shard;
use crate::worker::shard::refusals::Caller;

impl Shard {
    /// Drops the will if it is a bridge's status notice. Returns false for any other will, which the client must learn
    /// about.
    pub(crate) fn drop_notice(&self, connected: &Connected, negotiated: &mut Negotiated) -> bool {
        let Some(will) = negotiated.will.take_if(|will| is_notice(will.message.topic())) else { return false };
        self.counters.inc(Metric::WillsDropped);
        let caller = Caller::of(connected, &negotiated.client_id, negotiated.username.as_deref());
        let reason = format_args!("only the broker can publish to `{}`", will.message.topic()).to_string();
        self.tell("dropped the will of a bridge", caller, &reason);
        true
    }
}
