//! Reads from sockets, splits the input into packets, and applies rate limits.

use std::io;
use std::io::ErrorKind;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::overload::Step;
use mqtt::codec::{Framed, Limits, Violation};
use mqtt::session::Closing;
use mqtt::{ReasonCode, Version, codec};

use crate::listener::RateLimiter;
use crate::transport::{ReadOutcome, Ready};
use crate::worker::parts::client_log::limit_texts;
use crate::worker::parts::intake::{
    FLOOD_REPORT_INTERVAL, MAX_BYTES_PER_TURN, MIN_READ_BYTES, OVERLOAD_PAUSE, max_read_size,
};
use crate::worker::parts::tenants::tenant::{ConnectionPermit, Tenant};
use crate::worker::sessions::partials::PartialOwner;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::{Shard, doubtful_wills};

/// How the packets of one read reach their session.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Input {
    Plain,
    /// Their topics may change.
    Mapped,
    /// Like `Mapped`, and their tenant may store no more, or their client has had a message refused.
    StorageFull,
}

impl Shard {
    /// Handles an epoll event. It may concern a previous socket in the same slot.
    pub(super) fn handle_socket_event(&mut self, slot: Slot, ready: Ready) {
        let Some(conn) = self.sessions.conn_mut(slot) else { return };
        conn.is_eof |= ready.has_ended;
        if conn.is_blocked && ready.is_writable {
            self.begin_turn();
            self.unblock_conn(slot);
        }
        if ready.is_readable {
            self.read_conn(slot);
        }
    }

    /// Reads connections that had more input than their share, or were paused.
    pub(super) fn read_scheduled(&mut self) {
        for session in std::mem::take(&mut self.intake.read_queue) {
            let conn = self.sessions.get_mut(session).and_then(|entry| entry.conn.as_mut());
            if let Some(conn) = conn {
                conn.is_read_queued = false;
                self.read_conn(session.slot);
            }
        }
    }

    pub(super) fn read_conn(&mut self, slot: Slot) {
        let write_buffer = self.shared.settings.session.write_buffer;
        let Some(conn) = self.sessions.conn(slot) else { return };
        if (conn.is_paused() || conn.is_output_full(write_buffer)) && (!conn.is_broken || conn.awaits_authz) {
            return; // the end of the pause schedules another read
        }
        let has_more = self.read_once(slot);
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let session = entry.handle(slot);
        let Some(conn) = &mut entry.conn else { return };
        if !conn.is_blocked && conn.transport.wants_write() {
            conn.block(&self.registry, slot); // a TLS message or a pong is waiting
        }
        if has_more || conn.is_eof || conn.transport.has_input() {
            self.intake.schedule_read(conn, session);
        }
    }

    /// Reads a socket once and processes all complete packets. Returns whether the read reached its limit, so that
    /// there may be more input.
    fn read_once(&mut self, slot: Slot) -> bool {
        let share = self.fair_read_size();
        let Some(entry) = self.sessions.at(slot) else { return false };
        let Some(conn) = &entry.conn else { return false };
        let partial = conn.partial.as_ref().map_or(&[][..], |partial| &partial.bytes);
        let kept = partial.len();
        if kept >= self.intake.buffer.len() / 2 {
            return self.read_large_packet(slot);
        }
        let end = kept + max_read_size(conn, &self.shared.overload, share.min(self.intake.buffer.len() - kept));
        self.intake.buffer[..kept].copy_from_slice(partial);
        match conn.transport.try_read(&mut self.intake.buffer[kept..end]) {
            Ok(ReadOutcome { bytes: read, framing, is_full }) => {
                self.counters.add(Counter::BytesReceived, read as u64);
                self.begin_turn(); // after the read, so that leases are checked against the current time
                let buffer = std::mem::take(&mut self.intake.buffer);
                let used = self.handle_input(slot, &buffer[..kept + read], framing);
                self.keep_partial_packet(slot, &buffer[used..kept + read], used > 0);
                self.intake.buffer = buffer;
                return self.set_hit_read_limit(slot, is_full);
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => self.clear_eof(slot),
            Err(error) if error.kind() == ErrorKind::Interrupted => return true,
            Err(error) => self.handle_read_error(slot, &error),
        }
        self.set_hit_read_limit(slot, false)
    }

    /// Reads more of a packet that is larger than the read buffer. The memory grows with the received data, not with
    /// the length in the packet's header.
    fn read_large_packet(&mut self, slot: Slot) -> bool {
        let end = self.fair_read_size();
        let Some(conn) = self.sessions.conn_mut(slot) else {
            return false;
        };
        let mut partial = conn.partial.as_mut().map(|partial| std::mem::take(&mut partial.bytes)).unwrap_or_default();
        let ReadOutcome { bytes: read, framing, is_full } =
            match conn.transport.try_read(&mut self.intake.buffer[..end]) {
                Ok(taken) => taken,
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    self.restore_partial_packet(slot, partial);
                    self.clear_eof(slot);
                    return self.set_hit_read_limit(slot, false) || error.kind() == ErrorKind::Interrupted;
                }
                Err(error) => {
                    self.restore_partial_packet(slot, partial);
                    self.handle_read_error(slot, &error);
                    return false;
                }
            };
        self.counters.add(Counter::BytesReceived, read as u64);
        partial.extend_from_slice(&self.intake.buffer[..read]);
        self.begin_turn();
        let used = self.handle_input(slot, &partial, framing);
        if used > 0 {
            partial.drain(..used);
            partial.shrink_to_fit();
        }
        self.restore_partial_packet(slot, partial);
        self.update_partial_memory(slot, used > 0);
        self.after_packets(slot);
        self.set_hit_read_limit(slot, is_full)
    }

    /// The read found nothing, not even the end of the stream. The reported end belonged to a previous socket in this
    /// slot.
    fn clear_eof(&mut self, slot: Slot) {
        if let Some(conn) = self.sessions.conn_mut(slot) {
            conn.is_eof = false;
        }
    }

    pub(super) fn handle_read_error(&mut self, slot: Slot, error: &io::Error) {
        if error.kind() == ErrorKind::InvalidData {
            self.log().closed(slot, error);
        }
        self.sessions.handle(slot).into_iter().for_each(|session| self.handle_prepaid(session));
        self.close(slot, Closing::Lost);
    }

    /// Processes the packets that were read, and have waited for their tenant's rate.
    fn handle_prepaid(&mut self, session: SessionHandle) {
        if self.intake.rate_limits.permits.get(&session).is_some_and(ConnectionPermit::has_waiting_messages) {
            self.handle_buffered(session);
        }
    }

    pub(super) fn restore_partial_packet(&mut self, slot: Slot, partial: Vec<u8>) {
        if let Some(conn) = self.sessions.conn_mut(slot) {
            conn.partial.get_or_insert_default().bytes = partial;
        }
    }

    /// Keeps the start of an incomplete packet. An idle connection keeps no memory. `is_another` means that a complete
    /// packet preceded it.
    pub(super) fn keep_partial_packet(&mut self, slot: Slot, rest: &[u8], is_another: bool) {
        if let Some(conn) = self.sessions.conn_mut(slot) {
            if !rest.is_empty() {
                let partial = conn.partial.get_or_insert_default();
                partial.bytes.clear();
                partial.bytes.extend_from_slice(rest);
            } else if let Some(partial) = &mut conn.partial {
                partial.bytes = Vec::new();
            }
        }
        self.update_partial_memory(slot, is_another);
        self.after_packets(slot);
    }

    /// Processes the complete packets in `bytes`. `framing` counts the bytes of lower layers. Returns the length of the
    /// processed packets.
    pub(super) fn handle_input(&mut self, slot: Slot, bytes: &[u8], framing: usize) -> usize {
        self.close_if_suspended();
        let limits = self.decode_limits(slot);
        let Some((input, bytes)) = self.input_kind(slot, bytes) else { return 0 };
        let (mut used, published) = (0, self.counters.get(Counter::PublishReceived));
        while let Some(entry) = self.sessions.at(slot) {
            if entry.conn.is_none() || self.indexing.is_busy_with(entry.handle(slot)) {
                break;
            }
            let version = entry.session.version();
            let packet = match codec::frame(&bytes[used..], Some(version), &limits) {
                Ok(Framed::Packet { len }) => &bytes[used..used + len],
                Ok(Framed::Incomplete { .. }) => break,
                Err(violation) => {
                    self.handle_violation(slot, violation, &bytes[used..]);
                    break;
                }
            };
            let decoded = codec::decode(version, packet, &limits);
            if self.authorizer.policy().has_authorizers()
                && decoded.as_ref().is_ok_and(|packet| !self.preauthorize(slot, packet))
            {
                break;
            }
            used += packet.len();
            self.counters.inc(Counter::PacketsReceived);
            match decoded {
                Ok(packet) => {
                    if self.tracer.is_on() {
                        self.tracer.packet_received(&self.sessions, slot, &packet);
                    }
                    match input {
                        Input::Plain => self.handle_packet(slot, packet),
                        _ => self.map_and_handle(slot, packet, input == Input::StorageFull),
                    }
                }
                Err(violation) => self.handle_violation(slot, violation, packet),
            }
        }
        self.apply_rate_limits(slot, self.counters.get(Counter::PublishReceived) - published, used + framing);
        used
    }

    /// Also returns the input that need not wait. `None` if all of it must.
    #[inline]
    fn input_kind<'b>(&mut self, slot: Slot, mut bytes: &'b [u8]) -> Option<(Input, &'b [u8])> {
        match self.sessions.conn(slot).map_or(0, |conn| conn.max_read) {
            0 if self.intake.rate_limits.draining.is_empty() => {
                return Some((if self.shared.rewrite.is_empty() { Input::Plain } else { Input::Mapped }, bytes));
            }
            size if size < u16::MAX => bytes = self.input_within_tenant_rate(slot, bytes)?,
            _ => {}
        }
        let limits = &self.intake.rate_limits;
        let is_full = (self.shared.tenants.has_full_storage() || !limits.draining.is_empty())
            && self
                .sessions
                .handle(slot)
                .is_some_and(|it| limits.is_storage_full(it) || limits.draining.contains_key(&it));
        Some((if is_full { Input::StorageFull } else { Input::Mapped }, bytes))
    }

    /// Pauses the connection if its tenant has no capacity for the messages in `bytes` yet. A message waits from its first
    /// byte on, so that most of a large one waits in the socket.
    #[inline(never)]
    fn input_within_tenant_rate<'b>(&mut self, slot: Slot, bytes: &'b [u8]) -> Option<&'b [u8]> {
        let (limits, now) = (self.decode_limits(slot), self.turn.now);
        let Some(entry) = self.sessions.at_mut(slot) else { return Some(bytes) };
        let (session, version) = (entry.handle(slot), entry.session.version());
        let Some((conn, permit)) = entry.conn.as_mut().zip(self.intake.rate_limits.permits.get_mut(&session)) else {
            return Some(bytes);
        };
        let (was_paused, is_first_paid) = (conn.is_rate_limited, permit.has_waiting_messages());
        let wait = permit.prepay(count_publishes(bytes, version, &limits), Duration::from_millis(now.0));
        if conn.is_broken {
            return Some(bytes); // it is read to its end at once, and then closed
        }
        if wait.is_zero() {
            return (!(was_paused && permit.has_waiting_messages())).then_some(bytes);
        }
        self.intake.rate_limits.pause(conn, session, wait, now);
        match codec::frame(bytes, Some(version), &limits) {
            Ok(Framed::Packet { len }) if is_first_paid && !was_paused => Some(&bytes[..len]),
            _ => None,
        }
    }

    #[inline]
    fn decode_limits(&self, slot: Slot) -> Limits {
        let mut limits = self.shared.settings.decode;
        let Some(entry) = self.sessions.at(slot) else { return limits };
        if entry.is_bridge() {
            // The bridge has applied these limits before it added its loop marker.
            limits.max_packet_size = u32::MAX;
            limits.max_user_properties = usize::MAX;
        } else if let Some(limit) = entry.conn.as_ref().and_then(|conn| conn.connected.through().max_packet_size()) {
            limits.max_packet_size = limit;
        }
        limits
    }

    /// Closes a client after a protocol error. `packet` is the offending packet or its start, if that helps to explain
    /// the error.
    #[cold]
    pub(super) fn handle_violation(&mut self, slot: Slot, violation: Violation, packet: &[u8]) {
        self.counters.inc(Counter::ProtocolErrors);
        let (limits, version) = (self.decode_limits(slot), self.sessions.at(slot).map(|entry| entry.session.version()));
        let exceeded = self.log().client_info(slot).and_then(|caller| {
            let settings = &self.shared.settings;
            let limit = limit_texts::packet_limit(violation, packet, version, &limits, settings, caller.listener)?;
            self.log().report_limit(caller, &limit);
            Some(limit)
        });
        match exceeded {
            Some(limit) => {
                if self.tracer.is_on() {
                    self.tracer.event(&self.sessions, slot, "limit", None, |fields| fields.text("reason", &*limit));
                }
                self.log().closed(slot, &format_args!("{violation}: {limit}"));
            }
            None => self.log().closed(slot, &violation),
        }
        self.close(slot, Closing::Violation(violation));
    }

    /// Pauses the client if it published to a full queue, or has too many outstanding acknowledgements.
    fn after_packets(&mut self, slot: Slot) {
        let is_congested = self.backpressure.must_pause(slot);
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        let is_owed =
            self.backpressure.must_await_acks(slot, &entry.session) || self.indexing.is_busy_with(entry.handle(slot));
        if let Some(conn) = &mut entry.conn {
            conn.owes_acks = is_owed;
            if is_congested {
                self.counters.add(Counter::StorePaused, u64::from(self.journal.is_congested));
                conn.is_congested = true;
                self.backpressure.pause(entry.handle(slot));
            }
        }
    }

    /// Continues with the packets after a long SUBSCRIBE or UNSUBSCRIBE, or after answers about permissions.
    pub(super) fn handle_buffered(&mut self, session: SessionHandle) {
        let conn = self.sessions.get_mut(session).and_then(|entry| entry.conn.as_mut());
        let Some(partial) = conn.and_then(|conn| conn.partial.as_mut()) else {
            return self.resume_reading(session.slot);
        };
        let bytes = std::mem::take(&mut partial.bytes);
        self.begin_turn();
        let used = self.handle_input(session.slot, &bytes, 0);
        self.keep_partial_packet(session.slot, &bytes[used..], used > 0);
        self.resume_reading(session.slot);
    }

    fn unblock_conn(&mut self, slot: Slot) {
        let (now, write_buffer) = (self.turn.now, self.shared.settings.session.write_buffer);
        let is_traced = self.tracer.is_on() && self.tracer.trace_output(&self.sessions, slot);
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        if let Some(conn) = &mut entry.conn {
            // The client is alive, because it takes output. While it was not read, or received a large message, it may
            // have been unable to send anything.
            if conn.is_output_full(write_buffer) || conn.large.is_some() {
                entry.session.heard(now);
            }
            conn.is_blocked = false;
            self.flush_conn(slot);
        }
        if is_traced {
            self.tracer.after_write(&self.sessions, slot);
        }
    }

    /// Updates the memory of a connection's incomplete packet. `is_another` means that this packet is a new one.
    fn update_partial_memory(&mut self, slot: Slot, is_another: bool) {
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        let session = entry.handle(slot);
        let Some(conn) = &mut entry.conn else { return };
        let Some(partial) = &mut conn.partial else { return };
        let bytes = partial.bytes.capacity();
        if is_another {
            partial.last_len = 0;
        }
        if (is_another || bytes == 0)
            && let Some(ticket) = partial.id.take()
        {
            self.intake.partials.lock().release(ticket);
        }
        if bytes == 0 {
            conn.partial = None;
            return;
        }
        // One read that waits for its tenant's rate is no fault of the client, and must not close it.
        let has_prepaid =
            || self.intake.rate_limits.permits.get(&session).is_some_and(ConnectionPermit::has_waiting_messages);
        let is_exempt = conn.is_rate_limited && bytes <= 2 * self.intake.buffer.len() && has_prepaid();
        let holder = (&PartialOwner::Session(session), entry.identity.tenant());
        partial.id = Some(self.intake.partials.lock().set_size(partial.id, holder, if is_exempt { 0 } else { bytes }));
        self.evict_partial_packets();
    }

    /// Closes connections with the oldest incomplete packets until the rest is within the limit.
    pub(crate) fn evict_partial_packets(&mut self) {
        loop {
            let excess = self.intake.partials.lock().evict_oldest_over_limit();
            let Some(holder) = excess else { return };
            self.counters.inc(Counter::PartialDropped);
            match holder {
                PartialOwner::Session(session) => {
                    if self.sessions.get(session).is_some() {
                        self.begin_turn();
                        let most = self.shared.settings.max_partial_bytes;
                        let why = "incomplete packets have reached `mqtt.max_partial_bytes`";
                        self.log().closed(session.slot, &format_args!("{why}, {most}, and this client's began first"));
                        self.disconnect(session.slot, ReasonCode::QuotaExceeded);
                    }
                }
                PartialOwner::PreConnect(sent_away) => sent_away.notify_one(),
            }
        }
    }

    /// The equal share per read of clients that send constantly.
    pub(super) fn fair_read_size(&self) -> usize {
        (MAX_BYTES_PER_TURN / self.intake.greedy_count.max(1)).max(MIN_READ_BYTES).min(self.intake.buffer.len())
    }

    /// Records whether a read reached its limit, and returns the same value.
    fn set_hit_read_limit(&mut self, slot: Slot, is_greedy: bool) -> bool {
        let conn = self.sessions.conn_mut(slot);
        if let Some(conn) = conn.filter(|conn| conn.is_greedy != is_greedy) {
            conn.is_greedy = is_greedy;
            self.intake.greedy_count =
                if is_greedy { self.intake.greedy_count + 1 } else { self.intake.greedy_count - 1 };
        }
        if is_greedy && self.turn.now >= self.turn.next_flood_check {
            self.turn.next_flood_check = self.turn.now.after_millis(FLOOD_REPORT_INTERVAL);
            // A tenant's limit needs no remedy, and is counted.
            let tenant = self.sessions.handle(slot).and_then(|session| self.intake.rate_limits.tenant(session));
            if !tenant.is_some_and(Tenant::has_rate_limit) {
                self.log().report_flood(slot);
            }
        }
        is_greedy
    }

    /// Applies the rate limits after a read with `messages` publications and `bytes` bytes.
    fn apply_rate_limits(&mut self, slot: Slot, messages: u64, bytes: usize) {
        let is_held = messages > 0 && self.shared.overload.sheds(Step::Publishers);
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        let session = entry.handle(slot);
        let Some(conn) = &mut entry.conn else { return };
        let (now, mut wait, mut is_over) = (self.turn.now, Duration::ZERO, false);
        if let Some(pace) = conn.connected.through().pace() {
            let sent = self.intake.rate_limits.listener_usage.entry(session).or_default();
            let pause = pace.count(sent, messages, bytes as u64, Duration::from_millis(now.0));
            self.counters.add(Counter::ClientPaced, u64::from(!pause.own.is_zero()));
            self.counters.add(Counter::ListenerPaced, u64::from(!pause.total.is_zero()));
            wait = pause.own.max(pause.total);
            is_over = !pause.own.is_zero();
        }
        if conn.max_read > 0 {
            let (own, of_tenant) = self.intake.rate_limits.count(session, messages, bytes as u64, now);
            self.counters.add(Counter::ClientPaced, u64::from(!own.is_zero()));
            (wait, is_over) = (wait.max(own).max(of_tenant), is_over || !own.is_zero());
        }
        if is_held {
            self.counters.inc(Counter::PublishersHeld);
            wait = wait.max(OVERLOAD_PAUSE);
        }
        if !wait.is_zero() {
            self.intake.rate_limits.pause(conn, session, wait, now);
        }
        if is_over {
            self.log().report_flood(slot);
        }
    }

    pub(super) fn resume_rate_limited(&mut self) {
        let now = self.turn.now;
        while let Some((_, session)) = self.intake.rate_limits.resume_timers.pop_due(now) {
            if let Some(entry) = self.sessions.get_mut(session)
                && let Some(conn) = &mut entry.conn
            {
                conn.is_rate_limited = false;
                self.intake.schedule_read(conn, session);
                entry.session.heard(now);
                self.handle_prepaid(session);
            }
        }
    }

    /// Counts a new connection for its tenant.
    pub(crate) fn hold_permit(&mut self, slot: Slot, permit: ConnectionPermit) {
        if let Some(entry) = self.sessions.at(slot).filter(|entry| entry.conn.is_some()) {
            self.intake.rate_limits.permits.insert(entry.handle(slot), permit);
            self.set_quota(slot);
        }
    }

    /// Applies the current rate limits of the identity and its tenant to the connection.
    pub(super) fn set_quota(&mut self, slot: Slot) {
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let session = entry.handle(slot);
        let Some(conn) = &mut entry.conn else { return };
        let pace = RateLimiter::of_client(entry.identity.rates());
        let of_tenant = self.intake.rate_limits.tenant(session).map(Tenant::read_size);
        let sizes =
            [pace.as_ref().map(RateLimiter::at_once), of_tenant, entry.identity.mountpoint().map(|_| usize::MAX)];
        let max_read = sizes.into_iter().flatten().min().map_or(0, |size| u16::try_from(size).unwrap_or(u16::MAX));
        if std::mem::replace(&mut conn.max_read, max_read) == 0 && max_read == 0 {
            return;
        }
        // Keep the usage so far. Otherwise each change would allow another burst.
        let sent = self.intake.rate_limits.user_quotas.remove(&session).map(|(_, sent)| sent).unwrap_or_default();
        self.intake.rate_limits.user_quotas.extend(pace.map(|pace| (session, (pace, sent))));
    }

    /// Closes all connections if the process was suspended. Call this between a read and the use of its bytes.
    #[inline]
    pub(super) fn close_if_suspended(&mut self) {
        if self.shared.mode.has_replicas() {
            let pause = self.shared.forward.last_pause();
            if std::mem::replace(&mut self.wakeup.last_suspension, pause) != pause {
                self.close_all_after_suspension(mqtt::Time(pause));
            }
        }
    }

    #[cold]
    fn close_all_after_suspension(&mut self, since: mqtt::Time) {
        self.begin_turn();
        let slots = self.sessions.slots_where(|entry| entry.conn.is_some());
        if !slots.is_empty() {
            tracing::warn!(connections = slots.len(), "this node was suspended: closing its connections unread");
        }
        self.counters.add(Counter::PauseClosed, slots.len() as u64);
        doubtful_wills::record_suspension(self, &slots, since);
        for slot in slots {
            self.close(slot, Closing::Server(ReasonCode::ServerBusy));
        }
    }
}

/// The PUBLISH packets that begin in `bytes`.
fn count_publishes(mut bytes: &[u8], version: Version, limits: &Limits) -> u64 {
    const PUBLISH: u8 = 3;
    let mut count = 0;
    while let Ok(Framed::Packet { len }) = codec::frame(bytes, Some(version), limits) {
        count += u64::from(bytes[0] >> 4 == PUBLISH);
        bytes = &bytes[len..];
    }
    count + u64::from(bytes.first().is_some_and(|first| first >> 4 == PUBLISH))
}
