//! Many connections of one thread on one epoll, identified by numbers. The scenario interprets their packets.

use std::io;
use std::time::Duration;

use rustix::event::{Timespec, epoll};
use rustix::fd::OwnedFd;

use super::client::Client;
use super::wire::Packet;
use crate::failure::Failure;

#[derive(Debug)]
pub(crate) enum Event<'a> {
    Packet(Packet<'a>),
    /// The connection ended and left the fleet. Holds the error, unless the broker closed it normally.
    Closed(Option<io::Error>),
}

/// TLS handshakes of closed connections.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HandshakeCounts {
    pub(crate) full: u64,
    pub(crate) resumed: u64,
}

pub(crate) struct ClientPool {
    epoll: OwnedFd,
    clients: Vec<Option<Client>>,
    open: usize,
    handshakes: HandshakeCounts,
    events: Vec<epoll::Event>,
    scratch: Vec<u8>,
}

impl ClientPool {
    pub(crate) fn new() -> Result<Self, Failure> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC).map_err(epoll_failed)?;
        let scratch = vec![0; 256 * 1024];
        let events = Vec::with_capacity(512);
        Ok(Self { epoll, clients: vec![], open: 0, handshakes: HandshakeCounts::default(), events, scratch })
    }

    pub(crate) fn add(&mut self, number: usize, client: Client) -> Result<(), Failure> {
        let flags = epoll::EventFlags::IN | epoll::EventFlags::OUT | epoll::EventFlags::RDHUP | epoll::EventFlags::ET;
        epoll::add(&self.epoll, client.socket(), epoll::EventData::new_u64(number as u64), flags)
            .map_err(|error| Failure::Failed(format!("a connection cannot be watched: {error}")))?;
        if self.clients.len() <= number {
            self.clients.resize_with(number + 1, || None);
        }
        self.clients[number] = Some(client);
        self.open += 1;
        Ok(())
    }

    pub(crate) fn client(&mut self, number: usize) -> Option<&mut Client> {
        self.clients.get_mut(number)?.as_mut()
    }

    pub(crate) const fn open_count(&self) -> usize {
        self.open
    }

    /// Closes a connection without DISCONNECT.
    pub(crate) fn close(&mut self, number: usize) {
        let Some(client) = self.clients.get_mut(number).and_then(Option::take) else { return };
        self.open -= 1;
        match client.resumed() {
            Some(true) => self.handshakes.resumed += 1,
            Some(false) => self.handshakes.full += 1,
            None => {}
        }
    }

    pub(crate) fn close_all(&mut self) {
        (0..self.clients.len()).for_each(|number| self.close(number));
        self.clients.clear();
    }

    pub(crate) const fn handshakes(&self) -> HandshakeCounts {
        self.handshakes
    }

    /// Writes the queued packets of a connection. Reports a broken connection to `each`.
    pub(crate) fn flush(&mut self, number: usize, each: &mut impl FnMut(usize, Event<'_>, &mut Vec<u8>)) {
        if let Some(Err(error)) = self.client(number).map(Client::flush) {
            self.close(number);
            each(number, Event::Closed(Some(error)), &mut vec![]);
        }
    }

    /// Waits up to `timeout` for events, reads the ready sockets and writes the answers.
    pub(crate) fn turn(
        &mut self,
        timeout: Duration,
        each: &mut impl FnMut(usize, Event<'_>, &mut Vec<u8>),
    ) -> Result<(), Failure> {
        let timeout = Timespec::try_from(timeout).map_err(epoll_failed)?;
        self.events.clear();
        match epoll::wait(&self.epoll, rustix::buffer::spare_capacity(&mut self.events), Some(&timeout)) {
            Err(rustix::io::Errno::INTR) => return Ok(()),
            waited => waited.map_err(epoll_failed)?,
        };
        let events = std::mem::take(&mut self.events);
        for event in &events {
            self.handle_event(event.data.u64() as usize, event.flags, each);
        }
        self.events = events;
        Ok(())
    }

    fn handle_event(
        &mut self,
        number: usize,
        flags: epoll::EventFlags,
        each: &mut impl FnMut(usize, Event<'_>, &mut Vec<u8>),
    ) {
        let Some(client) = self.clients.get_mut(number).and_then(Option::as_mut) else {
            return;
        };
        let hung_up = flags.intersects(epoll::EventFlags::RDHUP | epoll::EventFlags::HUP | epoll::EventFlags::ERR);
        let mut done = Ok(true);
        if hung_up || flags.contains(epoll::EventFlags::IN) {
            done = client.read(&mut self.scratch, hung_up, &mut |packet, out| each(number, Event::Packet(packet), out));
        }
        if matches!(done, Ok(true)) {
            done = client.flush().map(|()| true);
        }
        let why = match done {
            Ok(true) => return,
            Ok(false) => None,
            Err(error) => Some(error),
        };
        self.close(number);
        each(number, Event::Closed(why), &mut vec![]);
    }
}

fn epoll_failed(error: impl std::fmt::Display) -> Failure {
    Failure::Failed(format!("epoll: {error}"))
}
