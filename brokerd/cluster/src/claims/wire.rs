//! Encodes and decodes requests and replies. Each carries the sender's clock, and clocks too far ahead are rejected.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::legacy;
use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Clock, Epoch, Holder, LastWill, Owned};
use bytes::Bytes;
use mqtt::session::Will;
use mqtt::{MessageId, Qos, codec, topic};
use prost::Message;
use proto::claims::{self as pb, Refused, Reply, Request, reply, request};
use proto::peer::Call;
use tokio::time::{Instant, timeout_at};

use super::Claims;
use super::send_wills::MAX_WILL_BYTES;

pub(super) const PAGE_ITEMS: usize = 1_000;
/// Limit for bytes in one request. Clients choose the length of ids and messages.
pub(super) const PAGE_BYTES: usize = 256 << 10;

/// Splits items into requests of at most [`PAGE_BYTES`]. A longer item gets its own request.
pub(super) fn pages<T>(all: &[T], bytes_of: impl Fn(&T) -> usize) -> impl Iterator<Item = &[T]> {
    let mut bytes = 0;
    all.chunk_by(move |one, next| {
        bytes += bytes_of(one);
        let fits = bytes + bytes_of(next) <= PAGE_BYTES;
        bytes = if fits { bytes } else { 0 };
        fits
    })
}

pub(super) fn id_pages(owned: &[Owned]) -> impl Iterator<Item = &[Owned]> {
    pages(owned, |one| one.client_id.len())
}

impl Claims {
    /// Sends a request and returns the answer. `None` if there is none in time, or a refusal.
    pub(super) async fn call(&self, node: &str, what: request::What, until: Instant) -> Option<reply::What> {
        let answer = self.call_raw(node, what, until).await?;
        self.filter_refusal(node, answer)
    }

    pub(super) fn filter_refusal(&self, node: &str, answer: reply::What) -> Option<reply::What> {
        match answer {
            reply::What::Refused(Refused { reason }) => {
                if let Some(count) = self.ignored_log.record() {
                    tracing::warn!(count, node, reason, "ignored an answer about a client id");
                }
                None
            }
            what => Some(what),
        }
    }

    /// Like [`Claims::call`], but returns refusals. Invalid
    /// responses and those with a clock too far ahead count as refusals: the node has received the request, and a retry
    /// would give the same result.
    pub(super) async fn call_raw(&self, node: &str, mut what: request::What, until: Instant) -> Option<reply::What> {
        let began = Instant::now();
        let _open = super::storm::is_part_of_move(&what).then(|| self.begin_move_request());
        let Ok(_permit) = timeout_at(until, self.windows.acquire(node, &what)).await else {
            self.increment_metric(Counter::ClaimsUnsent);
            return log_no_answer(node, &"too many earlier requests are open");
        };
        if let request::What::Claim(claim) = &mut what {
            let waited = u32::try_from(began.elapsed().as_millis()).unwrap_or(u32::MAX);
            claim.patience_ms = claim.patience_ms.saturating_sub(waited);
        }
        let request = Request { hlc: self.clock.now(), what: Some(what) };
        let patience = until.saturating_duration_since(Instant::now());
        if patience == Duration::ZERO {
            return None;
        }
        let answer = self.peers.request(node, Call::Claims(request), patience);
        let bytes = match timeout_at(until, answer).await {
            Ok(Ok(bytes)) => bytes,
            Ok(Err(error)) => return log_no_answer(node, &error),
            Err(_) => return log_no_answer(node, &"no answer in time"),
        };
        let believed =
            |reply: Reply| self.clock.merge(reply.hlc).map(|()| reply.what).map_err(|error| error.to_string());
        let what = Reply::decode(bytes).map_err(|error| format!("unreadable: {error}")).and_then(believed);
        what.unwrap_or_else(|reason| Some(reply::What::Refused(Refused { reason })))
    }

    pub(super) fn check_request(&self, request: Request) -> Result<request::What, String> {
        check_request(request, &self.clock)
    }

    pub(super) fn encode_reply(&self, what: reply::What) -> Bytes {
        Bytes::from(Reply { hlc: self.clock.now(), what: Some(what) }.encode_to_vec())
    }
}

pub(crate) fn check_request(request: Request, clock: &Clock) -> Result<request::What, String> {
    clock.merge(request.hlc).map_err(|error| error.to_string())?;
    let what = request.what.ok_or("unknown request")?;
    let check_epoch = |epoch| clock.merge(epoch).map_err(|error| format!("invalid epoch: {error}"));
    match &what {
        request::What::Claim(claim) => {
            check_id(&claim.client_id)?;
            clock.merge(claim.known).map_err(|error| format!("invalid known epoch: {error}"))?;
        }
        request::What::Superseded(superseded) => check_epoch(superseded.epoch)?,
        request::What::Announce(announce) => check_page(&announce.owned)?,
        request::What::Release(release) => check_page(&release.owned)?,
        request::What::Relay(relay) => check_id(&relay.client_id)?,
        request::What::LetGo(pb::LetGo { client_id, .. }) | request::What::Outdated(pb::Outdated { client_id, .. }) => {
            check_id(client_id)?;
        }
        request::What::Entrust(entrust) => check_entrust(entrust, clock)?,
        request::What::Fetch(pb::Fetch { client_id, epoch, .. })
        | request::What::Take(pb::Take { client_id, epoch, .. }) => {
            check_id(client_id)?;
            check_epoch(*epoch)?;
        }
        request::What::Lookup(_)
        | request::What::AnnounceDone(_)
        | request::What::Drain(_)
        | request::What::Adopted(_) => {}
    }
    Ok(what)
}

pub(super) fn check_entrust(pb::Entrust { wills, withdrawn, .. }: &pb::Entrust, clock: &Clock) -> Result<(), String> {
    check_page(withdrawn)?;
    if wills.len() > PAGE_ITEMS {
        return Err(format!("{} wills in one page", wills.len()));
    }
    wills.iter().try_for_each(|will| clock.merge(will.epoch)).map_err(|error| format!("invalid epoch: {error}"))
}

fn check_id(client_id: &str) -> Result<(), String> {
    // [MQTT-1.5.3]: a string has at most 65,535 bytes.
    let fits = client_id.len() <= usize::from(u16::MAX);
    fits.then_some(()).ok_or_else(|| "a client id that is invalid in MQTT".to_owned())
}

pub(super) fn check_page(owned: &[pb::Owned]) -> Result<(), String> {
    if owned.len() > PAGE_ITEMS {
        return Err(format!("{} ids in one page", owned.len()));
    }
    owned.iter().try_for_each(|owned| check_id(&owned.client_id))
}

pub(super) fn owned_to_wire(owned: impl IntoIterator<Item = Owned>) -> Vec<pb::Owned> {
    let to_wire = |Owned { client_id, epoch, holder }: Owned| {
        let client_id = String::from(&*client_id);
        pb::Owned { client_id, epoch: epoch.0, holder: holder.0, clean_since: 0 }
    };
    owned.into_iter().map(to_wire).collect()
}

pub(crate) fn owned_from_wire(owned: Vec<pb::Owned>) -> Vec<Owned> {
    let from_wire = |pb::Owned { client_id, epoch, holder, .. }| {
        let client_id = Arc::from(client_id);
        Owned { client_id, epoch: Epoch(epoch), holder: Holder(holder) }
    };
    owned.into_iter().map(from_wire).collect()
}

pub(crate) fn encode_message_id(id: MessageId) -> pb::Mark {
    pb::Mark { origin: id.origin, worker: id.worker.into(), sequence: id.sequence }
}

pub(crate) fn decode_message_id(mark: pb::Mark) -> Option<MessageId> {
    Some(MessageId { origin: mark.origin, worker: u16::try_from(mark.worker).ok()?, sequence: mark.sequence })
}

pub(super) fn encode_will(last: &LastWill) -> pb::Will {
    let LastWill { client_id, epoch, user, ip, will, session_expiry, due_in } = last;
    let message = &will.message;
    pb::Will {
        client_id: client_id.to_string(),
        epoch: epoch.0,
        user: user.as_ref().map(ToString::to_string),
        ip: match ip {
            IpAddr::V4(ip) => ip.octets().to_vec(),
            IpAddr::V6(ip) => ip.octets().to_vec(),
        },
        topic: message.topic().to_owned(),
        payload: message.payload().to_vec(),
        properties: message.properties().to_vec(),
        metadata: Some(message.encoded_metadata().to_vec()),
        qos: message.qos as u32,
        retain: message.retain,
        delay: will.delay,
        expiry: will.expiry,
        session_expiry: *session_expiry,
        due_in: due_in.map(|left| u64::try_from(left.as_millis()).unwrap_or(u64::MAX)),
    }
}

/// Validates a will from a peer, because it will be published to clients.
pub(crate) fn decode_will(sent: pb::Will) -> Result<LastWill, String> {
    let why = |what: &str| format!("a will with {what}");
    check_id(&sent.client_id)?;
    check_id(sent.user.as_deref().unwrap_or_default())?;
    if sent.topic.len() + sent.payload.len() + sent.properties.len() + sent.metadata.as_ref().map_or(0, Vec::len)
        > MAX_WILL_BYTES
    {
        return Err(why("too many bytes"));
    }
    if !topic::valid_name(&sent.topic) || !codec::check_forwardable(&sent.properties) {
        return Err(why("a topic or properties that are invalid in PUBLISH"));
    }
    let ip = match *sent.ip.as_slice() {
        [a, b, c, d] => IpAddr::from([a, b, c, d]),
        ref bytes => IpAddr::from(<[u8; 16]>::try_from(bytes).map_err(|_| why("no address"))?),
    };
    let message = legacy::message_of(&sent.topic, sent.metadata.as_deref(), &sent.properties, &sent.payload);
    let mut message = message.ok_or_else(|| why("malformed metadata"))?;
    message.qos = u8::try_from(sent.qos).ok().and_then(Qos::from_bits).ok_or_else(|| why("no QoS"))?;
    message.retain = sent.retain;
    Ok(LastWill {
        client_id: sent.client_id.into(),
        epoch: Epoch(sent.epoch),
        user: sent.user.map(Into::into),
        ip,
        will: Will { message, delay: sent.delay, expiry: sent.expiry },
        session_expiry: sent.session_expiry,
        // Limited to the longest possible delay, so that adding it to a time cannot overflow.
        due_in: sent.due_in.map(|left| Duration::from_millis(left.min(u64::from(u32::MAX) * 1000))),
    })
}

fn log_no_answer(node: &str, why: &dyn std::fmt::Display) -> Option<reply::What> {
    tracing::debug!(node, %why, "no answer about a client id");
    None
}
