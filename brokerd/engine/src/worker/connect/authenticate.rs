//! Enhanced authentication before CONNACK. The mechanism verifies the exchanged data, and `mqtt` checks the order of
//! packets.

use std::sync::Arc;

use brokerd_access::auth::{Authenticated, Credentials, Mechanism, Step};
use brokerd_base::metrics::Counter;
use brokerd_config::Authenticator;
use mqtt::codec::{Limits, Violation};
use mqtt::packet::Packet;
use mqtt::session::{Authentication, Negotiated};
use mqtt::{ReasonCode, Time, Version, codec};
use tokio::time::{Instant, timeout_at};

use crate::listener::Connected;
use crate::transport::Transport;
use crate::worker::connect::admission;
use crate::worker::connect::handshake::connack_fits;
use crate::worker::connect::reader::{PacketReader, ReadError};
use crate::worker::handle::ShardHandle;
use crate::worker::parts::client_log::refusal::Refusal;
use crate::worker::shard::Shard;

pub(crate) struct AuthExchange<'a> {
    pub(crate) transport: &'a Transport,
    pub(crate) connected: &'a Connected,
    pub(crate) reader: &'a mut PacketReader,
    pub(crate) limits: Limits,
    pub(crate) negotiated: &'a mut Negotiated,
    pub(crate) deadline: Instant,
}

impl AuthExchange<'_> {
    /// Runs the authentication exchange. Until CONNACK, the client may send only AUTH and DISCONNECT, one packet at a
    /// time. Bytes after its last AUTH packet stay in the buffer.
    ///
    /// # Errors
    /// Returns the refusal to send, or `None` to close without an answer.
    pub(crate) async fn run(
        &mut self,
        shard: &ShardHandle,
        mechanism: &dyn Mechanism,
        who: Credentials,
        mut data: Option<Box<[u8]>>,
    ) -> Result<Authenticated, Option<Refusal>> {
        let limit = self.negotiated.maximum_packet_size;
        let mut exchange = Authentication::begin(mechanism.method().into(), data.as_deref(), Time::default());
        let mut conversation = mechanism.begin_with(who);
        loop {
            let step = timeout_at(self.deadline, conversation.step(data.as_deref())).await;
            if let Some(name) = conversation.claims().filter(|name| self.negotiated.username.as_deref() != Some(*name))
            {
                self.negotiated.username = Some(name.into());
                admission::check_connect(shard, self.connected, self.negotiated)
                    .map_err(|(refusal, _)| Some(refusal))?;
            }
            match step.map_err(|_| refusal(ReasonCode::ServerBusy))? {
                Step::Continue(question) => {
                    let mut wire = Vec::new();
                    exchange.go_on(&question, limit, &mut wire).map_err(refusal)?;
                    shard.borrow().counters().inc(Counter::AuthSent);
                    shard.borrow().counters().inc(Counter::PacketsSent);
                    let written = timeout_at(self.deadline, self.transport.write_all(&wire)).await;
                    written.map_err(|_| None)?.map_err(|_| None)?;
                }
                Step::Success { principal, data } => return self.succeed(principal.into(), data),
                Step::Proven { proven, data } => return self.succeed(proven, data),
                Step::Failure => return Err(refusal(ReasonCode::NotAuthorized)),
                Step::Denied(denied) => return Err(refusal(denied.reason())),
            }
            let answer = timeout_at(self.deadline, self.read_auth(shard, &mut exchange)).await;
            data = answer.map_err(|_| refusal(ReasonCode::NotAuthorized))??;
        }
    }

    fn succeed(&mut self, proven: Authenticated, data: Option<Box<[u8]>>) -> Result<Authenticated, Option<Refusal>> {
        self.negotiated.authentication_data = data;
        if let Some(name) = proven.principal.name() {
            self.negotiated.username = Some(name.into()); // not the user name of the CONNECT, which may differ
        }
        if connack_fits(self.negotiated, self.connected) { Ok(proven) } else { Err(None) }
    }

    async fn read_auth(
        &mut self,
        shard: &ShardHandle,
        exchange: &mut Authentication,
    ) -> Result<Option<Box<[u8]>>, Option<Refusal>> {
        let violated = |violation: Violation| {
            shard.borrow().counters().inc(Counter::ProtocolErrors);
            refusal(violation)
        };
        let read = self.reader.read(shard, self.transport, Some(Version::V5), &self.limits, check_packet_type).await;
        let packet = read.map_err(|unread| match unread {
            ReadError::Protocol(violation) => violated(violation),
            ReadError::Transport(_) | ReadError::Closed => None,
        })?;
        shard.borrow().counters().inc(Counter::PacketsReceived);
        match codec::decode(Version::V5, packet, &self.limits).map_err(violated)? {
            Packet::Auth(auth) => {
                shard.borrow().counters().inc(Counter::AuthReceived);
                exchange.received(&auth, Time::default()).map_err(violated)?;
                Ok(auth.data.map(Into::into))
            }
            Packet::Disconnect(_) => {
                shard.borrow().counters().inc(Counter::DisconnectReceived);
                Err(None)
            }
            _ => Err(violated(Violation::BeforeConnack)),
        }
    }
}

fn refusal(why: impl Into<Refusal>) -> Option<Refusal> {
    Some(why.into())
}

/// Checks the first byte, so that a wrong packet is refused without waiting for the rest [MQTT-3.1.2-30].
fn check_packet_type(first: u8) -> Result<(), Violation> {
    if matches!(first >> 4, 14 | 15) { Ok(()) } else { Err(Violation::BeforeConnack) }
}

pub(crate) fn find_mechanism(
    shard: &Shard,
    sources: &[Authenticator],
    method: &str,
) -> Result<Arc<dyn Mechanism>, Refusal> {
    let found = shard.shared().access.mechanism(method).filter(|mechanism| mechanism.is_of(sources)).cloned();
    found.ok_or_else(|| Violation::AuthMethodRefused.into()) // [MQTT-4.12.0-1]
}
