//! The links that a peer dialed. On the control link, this node answers with routes, leases, acknowledgements and
//! replies. On the messages link, it only reads. Reading never waits for a queue to a peer (cluster-traps 9). Only a
//! full mailbox of a worker can delay it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use parking_lot::Mutex;
use proto::peer::frame::Body;
use proto::peer::member_row::State;
use proto::peer::{Head, Pull, Request, Response};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::full_disk::is_disk_full;
use super::handshake::{AdmittedLink, Reader};
use super::receive::receive;
use super::{requests, storm};
use crate::links::Writer;
use crate::links::lateness::FrameDelayMeter;
use crate::links::requests::MAX_IN_FLIGHT;
use crate::links::storm::is_urgent;
use crate::members::core::Core;
use crate::members::peer::Peer;
use crate::routes::RouteFeed;

const OUTBOX_CAPACITY: usize = MAX_IN_FLIGHT + 64;
/// A request with a shorter delay is newer than anything that its sender has decided alone.
const LATE_REQUEST_MS: u32 = 100;
/// How long a delayed request waits, so that the link is first read to its end.
const READ_AHEAD: Duration = Duration::from_millis(5);
/// Limit for the bytes in one write, so that a lease answer never waits behind many rows.
const MAX_WRITE_BYTES: usize = 256 << 10;

/// Serves a link until it ends or a newer one replaces it.
pub(crate) async fn serve(core: Arc<Core>, admitted: AdmittedLink) {
    let AdmittedLink { peer, link, generation, key, permit, reader, writer } = admitted;
    let work = async {
        if link == proto::peer::Link::Messages {
            // Keep the writer, although nothing is sent on this link.
            let _writer = writer;
            serve_messages(&core, &peer, generation, reader).await
        } else {
            serve_control(&core, &peer, reader, writer).await
        }
    };
    let ended = tokio::select! {
        biased;
        ended = work => ended,
        () = permit.token.cancelled() => Err(io::Error::other("a newer link replaced this one")),
        () = core.parts.identity.await_secret_dropped(key) => Err(io::Error::other("its secret is no longer accepted")),
    };
    if let Err(error) = ended {
        tracing::debug!(peer = %peer.name, ?link, "a link of this peer ended: {error}");
    }
}

/// Data that the reading half of a control link passes to the writing half.
struct ControlOutbox {
    feed: Mutex<Option<RouteFeed>>,
    pulled: Notify,
    outbox_tx: mpsc::Sender<Body>,
    /// Ends the wait of the writing half during a storm.
    urgent: Arc<Notify>,
}

async fn serve_control(core: &Arc<Core>, peer: &Arc<Peer>, reader: Reader, writer: Writer) -> io::Result<()> {
    let (outbox_tx, outbox_rx) = mpsc::channel(OUTBOX_CAPACITY);
    let outbox = ControlOutbox { feed: Mutex::default(), pulled: Notify::new(), outbox_tx, urgent: Arc::default() };
    peer.has_hung_up.store(false, Ordering::Relaxed);
    let ended = tokio::select! {
        biased; // a write to a closed link would hide why it has ended
        ended = read_control(core, peer, reader, &outbox) => ended,
        ended = write_control(core, peer, writer, &outbox, outbox_rx) => ended,
    };
    let has_hung_up = ended.as_ref().err().is_none_or(|error| error.kind() == io::ErrorKind::UnexpectedEof);
    peer.has_hung_up.store(has_hung_up, Ordering::Relaxed);
    ended
}

/// Reads requests.
async fn read_control(
    core: &Arc<Core>,
    peer: &Arc<Peer>,
    mut reader: Reader,
    outbox: &ControlOutbox,
) -> io::Result<()> {
    let mut answering = JoinSet::new();
    let mut lateness = FrameDelayMeter::new(Instant::now());
    core.record_silence(peer);
    let mut stamp = 0;
    loop {
        let buffered = reader.parse_buffered()?;
        let is_same_write = buffered.as_ref().is_some_and(|frame| frame.hlc == stamp);
        let frame = match buffered {
            Some(frame) => frame,
            None => match core.next_frame(peer, &mut reader).await? {
                Some(frame) => frame,
                None => return Ok(()),
            },
        };
        if !is_same_write {
            stamp = frame.hlc;
            core.record_heard_from(peer, stamp);
        }
        while answering.try_join_next().is_some() {}
        match frame.body {
            Some(Body::Probe(probe)) => {
                lateness.measure(probe.sent_ms, Instant::now());
                // If the answer does not fit, the peer gets no lease and floods.
                outbox.outbox_tx.try_send(Body::Head(grant_lease(core, peer, probe.id))).ok();
                outbox.urgent.notify_one();
            }
            Some(Body::Pull(pull)) => start_route_feed(core, peer, &pull, outbox),
            Some(Body::RowsAck(ack)) => on_rows_ack(core, peer, ack.version),
            Some(Body::Request(request)) => {
                let late_ms = lateness.measure(request.sent_ms, Instant::now());
                answer_request(core, peer, request, late_ms, outbox, &mut answering);
            }
            None => {} // from a later version
            Some(_) => {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "unexpected frame from the dialing node"));
            }
        }
    }
}

/// Answers a lease request. Records the version before the peer can know it (cluster-traps 1). Both happen under the
/// barrier's lock, so that a SUBACK sees either this answer or a later one with its version. Until the stored sessions
/// are restored, the routes are incomplete. The answer then has no generation and only shows that this node is alive.
pub(crate) fn grant_lease(core: &Core, peer: &Peer, id: u64) -> Head {
    if !core.parts.mailboxes.is_open() {
        return Head { id, hash: vec![0; 16].into(), ..Head::default() };
    }
    // Lease requests come regularly, so the disk needs no timer of its own.
    if is_disk_full(core) {
        core.disk_filled.notify_one();
    }
    let grace = core.lease_grace();
    let head = {
        let mut barrier = core.barrier.lock();
        let head = core.routes.head();
        barrier.record_grant(peer.slot, head.version, grace, Instant::now());
        head
    };
    let hash = head.hash.to_be_bytes().to_vec().into();
    let [lease_ms, grace_ms] = [core.lease, grace].map(|time| u32::try_from(time.as_millis()).unwrap_or_default());
    core.parts.counters.add(Counter::LeaseProlonged, u64::from(grace_ms > 0));
    let takes_pulses = core.probes.read().strong_count() > 0;
    Head { id, generation: core.generation(), version: head.version, hash, lease_ms, takes_pulses, grace_ms }
}

pub(crate) fn on_rows_ack(core: &Core, peer: &Peer, version: u64) {
    let version = version.min(core.routes.head().version);
    if core.barrier.lock().peer(peer.slot).on_ack(version) {
        core.barrier_changed.notify_one();
    }
}

fn start_route_feed(core: &Core, peer: &Peer, pull: &Pull, outbox: &ControlOutbox) {
    let feed = core.routes.feed(pull, core.generation());
    let applied = if let RouteFeed::Live(version) = feed { version } else { 0 };
    core.barrier.lock().peer(peer.slot).restart(applied);
    *outbox.feed.lock() = Some(feed);
    outbox.pulled.notify_one();
    // The peer's links may have opened after those of this node. It forwards its retained messages only from now on.
    core.schedule_retained_sync(peer);
}

fn answer_request(
    core: &Arc<Core>,
    peer: &Arc<Peer>,
    mut request: Request,
    late_ms: u32,
    outbox: &ControlOutbox,
    answering: &mut JoinSet<()>,
) {
    request.deadline_ms = request.deadline_ms.saturating_sub(late_ms);
    // Refuse a late claim. Its claimant has already decided alone, and the claim would evict the current owner of the
    // client id.
    if request.deadline_ms == 0 {
        core.record_missed_deadline(&request);
    }
    if request.deadline_ms == 0 || answering.len() >= MAX_IN_FLIGHT {
        let refused = Response { id: request.id, refused: true, ..Response::default() };
        outbox.outbox_tx.try_send(Body::Response(refused)).ok();
        return;
    }
    let (handlers, core, peer) = (core.handlers.read().clone(), core.clone(), peer.clone());
    let (outbox_tx, urgent) = (outbox.outbox_tx.clone(), outbox.urgent.clone());
    answering.spawn(brokerd_base::boxed(async move {
        // A sender also gives up before the deadline, when it closes its link. The end of the link aborts this task.
        if late_ms >= LATE_REQUEST_MS {
            tokio::time::sleep(READ_AHEAD).await;
        }
        let (response, may_wait) = requests::dispatch(handlers, &core, &peer, request).await;
        outbox_tx.send(Body::Response(response)).await.ok();
        if is_urgent(may_wait, &outbox_tx) {
            urgent.notify_one();
        }
    }));
}

async fn write_control(
    core: &Core,
    peer: &Peer,
    mut writer: Writer,
    outbox: &ControlOutbox,
    mut outbox_rx: mpsc::Receiver<Body>,
) -> io::Result<()> {
    let (mut departures_rx, mut list_rx) = (core.routes.watch(), core.list_tx.subscribe());
    let mut tickets_rx = core.parts.tickets.made();
    list_rx.mark_changed();
    peer.received.lock().resend_acks();
    writer.push(core.parts.clock.now(), core.ticket_keys())?;
    let mut is_over = false;
    loop {
        let stamp = core.parts.clock.now();
        while let Ok(body) = outbox_rx.try_recv() {
            writer.push(stamp, body)?;
        }
        let news = peer.received.lock().next_ack();
        if let Some(ack) = news {
            writer.push(stamp, Body::ForwardAck(ack))?;
        }
        if list_rx.has_changed().unwrap_or(false) {
            let members = list_rx.borrow_and_update().as_ref().clone();
            is_over = members.iter().any(|member| member.state() == State::Stopped);
            writer.push(stamp, Body::Members(proto::peer::Members { members }))?;
        }
        departures_rx.mark_unchanged();
        while writer.len() < MAX_WRITE_BYTES {
            let rows = outbox.feed.lock().as_mut().and_then(|feed| core.routes.next(feed));
            let Some(rows) = rows else { break };
            core.parts.counters.add(Counter::RowsSent, rows.rows.len() as u64);
            writer.push(stamp, Body::Rows(rows))?;
        }
        if !writer.is_flushed() {
            let is_full = writer.len() >= MAX_WRITE_BYTES;
            writer.flush().await?;
            if is_full {
                tokio::task::yield_now().await; // the socket may take a whole table without blocking
            }
            continue;
        }
        if is_over {
            writer.close().await?;
            return std::future::pending().await; // the peer closes the link when it has read everything
        }
        tokio::select! {
            biased;
            Ok(()) = tickets_rx.changed() => writer.push(stamp, core.ticket_keys())?,
            body = outbox_rx.recv() => match body {
                Some(body) => writer.push(stamp, body)?,
                None => return Ok(()),
            },
            () = peer.processed.notified() => continue,
            () = outbox.pulled.notified() => {}
            changed = list_rx.changed() => changed.map(|()| list_rx.mark_changed()).map_err(io::Error::other)?,
            changed = departures_rx.changed() => changed.map_err(io::Error::other)?,
        }
        let urgent = async {
            tokio::select! {
                biased;
                () = outbox.urgent.notified() => {}
                () = peer.processed.notified() => {}
            }
        };
        storm::await_tick(core, urgent).await;
    }
}

async fn serve_messages(core: &Core, peer: &Arc<Peer>, generation: u64, mut reader: Reader) -> io::Result<()> {
    while let Some(frame) = reader.next().await? {
        core.record_heard_from(peer, frame.hlc);
        let Some(Body::Forward(forward)) = frame.body else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "unexpected frame on the messages link"));
        };
        let workers = u16::try_from(core.parts.mailboxes.workers()).unwrap_or(u16::MAX);
        // Wait before accepting the frame, because a newer link may replace this one meanwhile.
        while (0..workers).any(|worker| core.parts.mailboxes.is_full(worker)) {
            core.parts.mailboxes.drained().await;
        }
        receive(core, peer, generation, forward);
    }
    Ok(())
}
