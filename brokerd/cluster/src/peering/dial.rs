//! The pair of links that this node dials to one peer. The control link requests routes and leases and sends requests.
//! The messages link sends messages. If one closes, so does the other. Each peer has one task, which ends when the
//! member is forgotten.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::legacy;
use brokerd_base::metrics::Counter;
use brokerd_base::router::PeerSet;
use proto::peer::frame::Body;
use proto::peer::refused::Reason;
use proto::peer::{ForwardAck, Link, Members, Rows, RowsAck};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::forward::settle_tickets;
use super::handshake::{self, DialedLink, HandshakeError, Reader};
use super::storm;
use crate::links::Writer;
use crate::members::core::{Core, PeerHello, Refusal};
use crate::members::partitions;
use crate::members::peer::Peer;
use crate::messages::queue::AckOutcome;
use crate::routes::TableHead;

const BACKOFF: std::ops::RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_secs(1);
/// The longest backoff while the peer is not yet down, so that a repaired link can reopen in time.
const BACKOFF_BEFORE_DOWN: Duration = Duration::from_millis(200);
const OUTBOX_CAPACITY: usize = 512;

const MAX_WRITE_BYTES: usize = 256 << 10;
/// The task yields after a frame with more rows. Acknowledgements share its thread, and would wait for a whole table.
const YIELD_AFTER_ROWS: usize = 512;

pub(crate) async fn run(core: Arc<Core>, peer: Arc<Peer>) {
    let mut pause = *BACKOFF.start();
    let gone = peer.removed.clone();
    loop {
        let began = Instant::now();
        let ended = tokio::select! {
            biased;
            () = gone.cancelled() => {
                core.on_link_down(&peer, String::new(), false, Duration::ZERO, Instant::now());
                return;
            }
            ended = run_links(&core, &peer) => ended,
        };
        let is = |kind| matches!(&ended, HandshakeError::Io(error) if error.kind() == kind);
        let is_refused = is(io::ErrorKind::ConnectionRefused);
        // An open link times out after `peer_timeout` without a frame. A live peer needs some time to open a new one.
        let settings = &core.parts.settings;
        let most = settings.peer_timeout.min(settings.down_after / 2);
        let silence = if is(io::ErrorKind::TimedOut) { most + core.grace() } else { Duration::ZERO };
        core.on_link_down(&peer, format!("the link is closed: {ended}"), is_refused, silence, Instant::now());
        {
            let mut status = peer.status.lock();
            status.refusal = ended.link_refusal();
            status.name_refusal = match &ended {
                HandshakeError::Refused(refused) if refused.reason() == Reason::Namesake => Some(refused.text.clone()),
                _ => None,
            };
        }
        if let HandshakeError::Refused(refused) = &ended
            && refused.reason() == Reason::OldGeneration
            && refused.generation >= core.generation()
        {
            core.superseded_tx.send_replace(refused.generation);
        }
        if matches!(&ended, HandshakeError::BadProof) {
            core.parts.counters.add(Counter::PeerRefused, 1);
        }
        tracing::debug!(peer = %peer.name, "the link is closed: {ended}");
        let is_down = peer.status.lock().down_since.is_some();
        let longest = if is_down { *BACKOFF.end() } else { BACKOFF_BEFORE_DOWN };
        pause = if began.elapsed() > *BACKOFF.end() { *BACKOFF.start() } else { (pause * 2).min(longest) };
        tokio::select! {
            biased;
            () = gone.cancelled() => return,
            () = peer.redial.notified() => pause = *BACKOFF.start(),
            () = tokio::time::sleep(pause) => {}
        }
    }
}

async fn run_links(core: &Core, peer: &Peer) -> HandshakeError {
    let token = CancellationToken::new();
    *peer.links_token.lock() = token.clone();
    let key = core.parts.identity.ring().current().id();
    let run = async {
        let opened = tokio::select! {
            biased;
            opened = open(core, peer) => opened,
            // The peer has a new address.
            () = token.cancelled() => return Err(io::Error::from(io::ErrorKind::ConnectionAborted).into()),
        };
        let (control, mut messages) = opened?;
        let form = legacy::form_between(&core.parts.version, &control.welcome.version);
        messages.writer.form = form;
        let (outbox_tx, outbox_rx) = mpsc::channel(OUTBOX_CAPACITY);
        outbox_tx.try_send(peer.pull_request(false)).map_err(io::Error::other)?;
        peer.pending_requests.connect(outbox_tx, form);
        peer.accepts_probes.store(false, Ordering::Relaxed);
        core.record_silence(peer); // the peer's own link to this node may open later
        core.on_link_up(peer);
        let ended: io::Result<()> = tokio::select! {
            biased; // the busiest branch comes late, so that it cannot use up the budget of the others
            ended = super::roster::exchange(core, peer) => ended,
            ended = write_control(core, peer, control.writer, outbox_rx) => ended,
            ended = read_control(core, peer, control.reader) => ended,
            ended = super::unstored::forget_when_stored(core, peer) => ended,
            ended = await_link_close(messages.reader) => ended,
            ended = write_messages(core, peer, messages.writer) => ended,
            () = token.cancelled() => Err(io::ErrorKind::ConnectionAborted.into()),
            () = core.parts.identity.await_superseded(key) => Err(io::Error::other("this node now uses another secret")),
        };
        ended.map_err(HandshakeError::Io)
    };
    match run.await {
        Ok(()) => HandshakeError::Io(io::ErrorKind::ConnectionAborted.into()),
        Err(error) => error,
    }
}

async fn open(core: &Core, peer: &Peer) -> Result<(DialedLink, DialedLink), HandshakeError> {
    let (address, session) = (peer.status.lock().address, core.next_session());
    let control = handshake::dial_node(core, (&peer.name, address), Link::Control, session).await?;
    let welcome = &control.welcome;
    if *welcome.node != *peer.name {
        return Err(HandshakeError::Io(io::Error::other(format!("`{}` answers at {address}", welcome.node))));
    }
    let version = welcome.version.clone();
    let visitor = PeerHello { name: welcome.node.clone(), generation: welcome.generation, address, version };
    core.on_hello(&visitor, Instant::now()).map_err(HandshakeError::Rejected)?;
    let messages = handshake::dial_node(core, (&peer.name, address), Link::Messages, session).await?;
    if messages.welcome.generation != welcome.generation || messages.welcome.node != welcome.node {
        let refusal = Refusal(Default::default(), "it has restarted in the meantime".to_owned());
        return Err(HandshakeError::Rejected(refusal));
    }
    core.hot.with_queue(peer.slot, |queue| {
        queue.resume(messages.welcome.received);
        queue.repeat_adopted_unless_from(Some(welcome.generation));
    });
    Ok((control, messages))
}

/// Reads the peer's answers.
async fn read_control(core: &Core, peer: &Peer, mut reader: Reader) -> io::Result<()> {
    loop {
        let Some(mut frame) = core.next_frame(peer, &mut reader).await? else { return Ok(()) };
        let (mut has_rows, mut stamp) = (false, None);
        loop {
            // The frames of one write have the same stamp.
            if stamp.replace(frame.hlc) != Some(frame.hlc) {
                core.record_heard_from(peer, frame.hlc);
            }
            match frame.body.take() {
                Some(Body::Rows(rows)) => {
                    let is_large = rows.rows.len() > YIELD_AFTER_ROWS;
                    apply_rows(core, peer, rows)?;
                    has_rows = true;
                    if is_large {
                        tokio::task::yield_now().await;
                    }
                }
                Some(Body::Head(head)) => on_lease_response(core, peer, &head),
                Some(Body::ForwardAck(ack)) => on_forward_ack(core, peer, &ack),
                Some(Body::Members(members)) => on_member_list(core, peer, members),
                Some(Body::Response(response)) => peer.pending_requests.on_response(response),
                Some(Body::TicketKeys(keys)) => core.on_ticket_keys(peer, &keys),
                None => {} // from a later version
                Some(_) => {
                    return Err(io::Error::new(io::ErrorKind::InvalidData, "unexpected frame from the accepting node"));
                }
            }
            match reader.parse_buffered()? {
                Some(next) => frame = next,
                None => break,
            }
        }
        // Notify once for all frames of a read.
        if has_rows {
            peer.rows_applied.notify_one();
        }
    }
}

pub(crate) fn apply_rows(core: &Core, peer: &Peer, rows: Rows) -> io::Result<()> {
    core.parts.counters.add(Counter::RowsReceived, rows.rows.len() as u64);
    if !rows.snapshot {
        let withdrawn = rows.rows.iter().filter(|row| !row.present).map(|row| row.filter.as_str());
        partitions::record_withdrawn_groups(core, withdrawn);
    } else if rows.first {
        partitions::record_all_groups_withdrawn(core, peer);
    }
    let applied = {
        let mut remote = peer.remote.lock();
        let applied = remote.apply(rows, &core.route_index_of(peer));
        if applied.is_err() {
            remote.invalidate(); // the next pair of links requests a snapshot
        }
        applied.map(|()| remote.applied())
    };
    match applied {
        Ok(Some(version)) => {
            let until = peer.lease.lock().on_applied(Some(version));
            extend_lease(core, peer, until);
            Ok(())
        }
        Ok(None) => {
            core.end_lease(peer);
            Ok(())
        }
        Err(bad) => {
            core.end_lease(peer);
            if let Some(count) = core.bad_routes_log.record() {
                tracing::warn!(count, peer = %peer.name, "its routes are inconsistent: {bad}");
            }
            Err(io::Error::new(io::ErrorKind::InvalidData, bad.to_string()))
        }
    }
}

fn extend_lease(core: &Core, peer: &Peer, until: Option<Instant>) {
    let Some(until) = until else { return };
    if !peer.has_restarted.load(Ordering::Acquire) {
        core.hot.set_lease(peer.slot, Some(until));
    }
    let is_first = !std::mem::replace(&mut peer.status.lock().was_synced, true);
    if is_first {
        core.changed.notify_one();
    }
}

pub(crate) fn on_lease_response(core: &Core, peer: &Peer, answer: &proto::peer::Head) {
    let Some(hash) = answer.hash.first_chunk::<16>() else {
        return;
    };
    if answer.generation != peer.status.lock().generation {
        return;
    }
    let head = TableHead { version: answer.version, hash: u128::from_be_bytes(*hash) };
    if core.needs_snapshot(peer, answer.generation, head, Instant::now()) {
        peer.pending_requests.try_send(peer.pull_request(true));
        return;
    }
    let applied = peer.remote.lock().applied();
    let length = Duration::from_millis(answer.lease_ms.into());
    let grace = Duration::from_millis(answer.grace_ms.into()).min(core.max_lease_grace());
    peer.accepts_probes.store(answer.takes_pulses, Ordering::Relaxed);
    let until = peer.lease.lock().on_response(answer.id, head.version, length, grace, applied);
    extend_lease(core, peer, until);
}

fn on_forward_ack(core: &Core, peer: &Peer, ack: &ForwardAck) {
    let (acked, is_relieved) = core.hot.with_queue(peer.slot, |queue| queue.on_ack(ack));
    let AckOutcome { settled, in_doubt, unstored, copies, refused } = acked;
    if core.parts.mode.has_database() {
        core.hold_orphans(&peer.name, refused); // the peer may have no link to the new node of a session
    }
    if !unstored.is_empty() || !copies.is_empty() {
        super::unstored::keep(core, peer, unstored, copies);
    }
    core.parts.counters.add(Counter::MessagesForwardAcked, (settled.len() + in_doubt.len()) as u64);
    core.hold_orphans(&peer.name, in_doubt);
    settle_tickets(&*core.parts.mailboxes, settled);
    if is_relieved {
        core.parts.mailboxes.uncongested();
    }
}

fn on_member_list(core: &Core, peer: &Peer, mut members: Members) {
    members.members.truncate(2 * PeerSet::CAPACITY); // no cluster is larger
    peer.status.lock().list = members.members.into();
    core.changed.notify_one();
}

async fn write_control(
    core: &Core,
    peer: &Peer,
    mut writer: Writer,
    mut outbox_rx: mpsc::Receiver<Body>,
) -> io::Result<()> {
    loop {
        let mut has_rows = false;
        tokio::select! {
            biased;
            () = peer.rows_applied.notified() => has_rows = true,
            body = outbox_rx.recv() => {
                let Some(body) = body else { return Ok(()) };
                writer.push(core.parts.clock.now(), body)?;
            }
        }
        if writer.len() < MAX_WRITE_BYTES {
            storm::await_tick(core, peer.pending_requests.urgent.notified()).await;
        }
        let stamp = core.parts.clock.now();
        if has_rows || std::pin::pin!(peer.rows_applied.notified()).enable() {
            let applied = peer.remote.lock().applied();
            if let Some(version) = applied.filter(|_| !core.defers_ack(peer)) {
                writer.push(stamp, Body::RowsAck(RowsAck { version }))?;
            }
        }
        while writer.len() < MAX_WRITE_BYTES
            && let Ok(body) = outbox_rx.try_recv()
        {
            writer.push(stamp, body)?;
        }
        if writer.len() >= MAX_WRITE_BYTES {
            peer.pending_requests.urgent.notify_one(); // an urgent frame may be left
        }
        writer.flush().await?;
    }
}

/// Writes the messages that the workers have left to this task. See [`crate::links::shared_writer`].
async fn write_messages(core: &Core, peer: &Peer, writer: Writer) -> io::Result<()> {
    let outlet = core.hot.writer(peer.slot);
    let _opened = outlet.open(writer);
    loop {
        outlet.send(|writer| core.write_next(peer.slot, writer).map(drop)).await?;
        let queued = core.hot.queue_notify(peer.slot).notified();
        if !core.hot.with_queue(peer.slot, |queue| queue.batching.is_on()).0 {
            queued.await;
            continue;
        }
        let tick = core.hot.next_aligned_wakeup(Instant::now(), core.parts.settings.link_delay);
        if tokio::time::timeout_at(tick, queued).await.is_err() {
            core.hot.with_queue(peer.slot, |queue| queue.batching.tick(Instant::now()));
        }
    }
}

/// Detects the end of the messages link, on which the peer sends nothing.
async fn await_link_close(mut reader: Reader) -> io::Result<()> {
    match reader.next().await? {
        None => Ok(()),
        Some(_) => Err(io::Error::new(io::ErrorKind::InvalidData, "unexpected frame on the messages link")),
    }
}
