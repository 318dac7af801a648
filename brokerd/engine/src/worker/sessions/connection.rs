//! The connection of a session: its transport and buffers.

use mio::Registry;
use mqtt::session::{LargePayload, Session, WriteBuffer, WritePosition};

use crate::listener::Connected;
use crate::transport::Transport;
use crate::worker::sessions::access::AccessState;
use crate::worker::sessions::barriers::OutputBarriers;
use crate::worker::sessions::partials::PartialPacket;
use crate::worker::sessions::publish_rhythm::PublishRhythm;
use crate::worker::sessions::table::Slot;

pub(crate) struct Conn {
    pub(crate) transport: Transport,
    /// The write buffer. Has no allocation while empty.
    pub(crate) wire: Vec<u8>,
    /// A large payload that is sent without a copy, at a position within `wire`.
    pub(crate) large: Option<Box<LargePayload>>,
    /// Whether the kernel was told to buffer little, so that slow progress is visible.
    pub(crate) has_small_sndbuf: bool,
    /// Whether any bytes were written. The first bytes are the CONNACK.
    pub(crate) has_written: bool,
    pub(crate) barriers: Option<Box<OutputBarriers>>,
    pub(crate) partial: Option<Box<PartialPacket>>,
    pub(crate) is_dirty: bool,
    /// Whether the kernel takes no more output. Epoll reports when it does.
    pub(crate) is_blocked: bool,
    /// Not read, because the client published to a full queue.
    pub(crate) is_congested: bool,
    /// Not read, because too many acknowledgements for the client are outstanding.
    pub(crate) owes_acks: bool,
    /// Not read until `Shard::resume_rate_limited`, because the client exceeded its rate.
    pub(crate) is_rate_limited: bool,
    pub(crate) is_greedy: bool,
    /// Maximum bytes per read. 0 for a client without a rate limit of its own, a tenant or a mountpoint, so that one test
    /// skips all of these.
    pub(crate) max_read: u16,
    /// Whether a write has failed, so that nothing more is written. Input is still read to its end, because a
    /// DISCONNECT in it deletes the will.
    pub(crate) is_broken: bool,
    /// Whether the socket has reached its end, which epoll reports only once.
    pub(crate) is_eof: bool,
    /// Whether the next round reads the socket without an epoll event.
    pub(crate) is_read_queued: bool,
    /// Not read, because an external source is being queried about its next packet.
    pub(crate) awaits_authz: bool,
    pub(crate) rhythm: PublishRhythm,
    pub(crate) access: Option<Box<AccessState>>,
    /// Counts as a connection of its listener until dropped.
    pub(crate) connected: Connected,
}

impl Conn {
    pub(crate) fn new(transport: Transport, connected: Connected) -> Self {
        Self {
            transport,
            wire: Vec::new(),
            large: None,
            has_small_sndbuf: false,
            has_written: false,
            barriers: None,
            partial: None,
            is_dirty: false,
            is_blocked: false,
            is_congested: false,
            owes_acks: false,
            is_rate_limited: false,
            is_greedy: false,
            max_read: 0,
            is_broken: false,
            is_eof: false,
            is_read_queued: false,
            awaits_authz: false,
            rhythm: PublishRhythm::default(),
            access: None,
            connected,
        }
    }

    /// Records that the kernel takes no more output. If the socket cannot be registered for write events, the
    /// connection counts as broken.
    pub(crate) fn block(&mut self, registry: &Registry, slot: Slot) {
        self.is_blocked = true;
        self.is_broken |= self.transport.tell_when_writable(registry, slot.0).is_err();
    }

    /// Adds a barrier after the first `at` bytes. Returns whether it is the first of this turn.
    pub(crate) fn add_barrier(&mut self, at: usize) -> bool {
        self.barriers.get_or_insert_default().add(at)
    }

    pub(crate) fn take_new_barrier(&mut self) -> Option<usize> {
        let promised = self.barriers.as_mut()?.take_unbound_position();
        self.barriers.take_if(|held| held.is_empty());
        promised
    }

    pub(crate) fn bind_barrier(&mut self, batch: u64, from: usize) {
        self.barriers.get_or_insert_default().bind(batch, from);
    }

    pub(crate) fn is_held_by(&self, batch: u64) -> bool {
        self.barriers.as_ref().is_some_and(|held| held.is_held_by(batch))
    }

    pub(crate) fn held_output_relies_on_stored_message(&self) -> bool {
        self.buffer().relies_on_stored_message(self.sendable())
    }

    pub(crate) fn release(&mut self, batch: u64) {
        if let Some(held) = &mut self.barriers {
            held.release(batch);
            self.barriers.take_if(|held| held.is_empty());
        }
    }

    /// Drops the output that still waits for a commit, because the connection ends.
    pub(crate) fn drop_held_output(&mut self, session: &mut Session) {
        let free = self.sendable();
        session.discard_output(self.buffer(), WritePosition::between(free));
        self.wire.truncate(free);
        self.large.take_if(|large| large.at > free);
        if let Some(held) = &mut self.barriers {
            held.clear();
        }
    }

    /// Tells the session which packets the socket will never take, after it has taken `taken` bytes of the buffer.
    #[cold]
    pub(crate) fn abandon_output(&self, taken: usize, session: &mut Session) {
        let buffer = self.buffer();
        session.discard_output(buffer, buffer.advance(self.position(), taken));
    }

    /// Empties the connection's output, and returns its buffer.
    pub(crate) fn take_buffer(&mut self) -> Vec<u8> {
        self.barriers = None;
        self.large = None;
        std::mem::take(&mut self.wire)
    }

    fn position(&self) -> WritePosition {
        self.barriers.as_ref().map(|held| held.position).unwrap_or_default()
    }

    fn buffer(&self) -> WriteBuffer<'_> {
        WriteBuffer::new(&self.wire, self.large.as_deref())
    }

    /// Whether no byte of the CONNACK is written or may be written. Nothing else may precede it [MQTT-3.2.0-1].
    pub(crate) fn lacks_connack(&self) -> bool {
        !self.has_written && self.sendable() == 0
    }

    pub(crate) fn sendable(&self) -> usize {
        self.barriers.as_ref().map_or(self.wire.len(), |held| held.sendable_len(self.wire.len()))
    }

    pub(crate) const fn is_drained(&self) -> bool {
        self.wire.is_empty() && self.large.is_none()
    }

    /// The next output after `taken` bytes of the buffer: either bytes up to the large payload, or that payload.
    pub(crate) fn next_chunk(&self, taken: usize) -> &[u8] {
        let free = self.sendable();
        match &self.large {
            Some(large) if large.at == taken => &large.message.payload()[large.written..],
            Some(large) => &self.wire[taken..free.min(large.at)],
            None => &self.wire[taken..free],
        }
    }

    /// Records written bytes of [`Self::next_chunk`]. Returns how many of them came from the buffer.
    pub(crate) fn record_written(&mut self, taken: usize, written: usize) -> usize {
        let Some(large) = self.large.as_mut().filter(|large| large.at == taken) else { return written };
        large.written += written;
        if large.written == large.message.payload().len() {
            self.large = None;
            self.barriers.get_or_insert_default().position = WritePosition::between(taken);
        }
        0
    }

    pub(crate) fn drain(&mut self, written: usize) {
        // A barrier is between two packets, so most calls need no search.
        let position = if written == self.sendable() && self.large.is_none() {
            WritePosition::default()
        } else {
            self.buffer().advance(self.position(), written).without(written)
        };
        self.wire.drain(..written);
        if let Some(large) = &mut self.large {
            large.at -= written;
        }
        let held = self.barriers.get_or_insert_default();
        held.advance(written);
        held.position = position;
        self.barriers.take_if(|held| held.is_empty());
    }
}
