//! The baseline for measurements of brokers: one thread that reads, looks up the topic in a hash map, and writes.
//! Supports only the part of MQTT 3.1.1 that `brokerctl bench` uses. Stores and checks nothing.
//!
//! `floor` listens on a free port of 127.0.0.1, prints its address, and runs until it is stopped. `floor MICROSECONDS`
//! sleeps that long in each loop pass, to show how much CPU time added latency can save.

use std::collections::HashMap;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::fd::OwnedFd;

const MAX_EVENTS: usize = 1024;
const READ_SIZE: usize = 64 << 10;
/// A client with more unwritten bytes than this is dropped.
const MAX_OUTPUT: usize = 64 << 20;
/// The listener's epoll key. Client keys start at 1.
const LISTENER: u64 = 0;

struct Client {
    socket: TcpStream,
    unparsed: Vec<u8>,
    out: Vec<u8>,
    last_id: u16,
    is_dirty: bool,
    is_blocked: bool,
}

/// The subscribers of a topic. A message goes to all `unshared` subscribers, and round-robin to one of the `members` of
/// the shared subscription.
#[derive(Default)]
struct Subscribers {
    unshared: Vec<u64>,
    members: Vec<u64>,
    next_member: usize,
}

struct Broker {
    epoll: OwnedFd,
    listener: TcpListener,
    /// Indexed by epoll key. Keys are never reused.
    clients: Vec<Option<Client>>,
    topics: HashMap<Vec<u8>, Subscribers>,
    dirty: Vec<u64>,
}

fn main() -> io::Result<()> {
    let pause = std::env::args().nth(1).map(|text| text.parse().map(Duration::from_micros)).transpose();
    let pause =
        pause.map_err(|error| io::Error::other(format!("the pause must be a number of microseconds: {error}")))?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    listener.set_nonblocking(true)?;
    println!("listening on {}", listener.local_addr()?);
    let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    epoll::add(&epoll, &listener, EventData::new_u64(LISTENER), EventFlags::IN)?;
    // Index 0 belongs to the listener.
    let mut floor = Broker { epoll, listener, clients: vec![None], topics: HashMap::new(), dirty: Vec::new() };
    let (mut events, mut buffer) = (Vec::with_capacity(MAX_EVENTS), vec![0; READ_SIZE]);
    loop {
        #[expect(clippy::disallowed_methods, reason = "stopping every connection is what is measured")]
        pause.into_iter().for_each(std::thread::sleep);
        epoll::wait(&floor.epoll, spare_capacity(&mut events), None)?;
        for event in events.drain(..) {
            match event.data.u64() {
                LISTENER => floor.accept()?,
                key => floor.serve(key, event.flags, &mut buffer),
            }
        }
        for key in std::mem::take(&mut floor.dirty) {
            floor.flush(key);
        }
    }
}

impl Broker {
    fn accept(&mut self) -> io::Result<()> {
        loop {
            let socket = match self.listener.accept() {
                Ok((socket, _)) => socket,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            };
            socket.set_nonblocking(true)?;
            socket.set_nodelay(true)?;
            epoll::add(&self.epoll, &socket, EventData::new_u64(self.clients.len() as u64), EventFlags::IN)?;
            let (unparsed, out) = (Vec::new(), Vec::new());
            let client = Client { socket, unparsed, out, last_id: 0, is_dirty: false, is_blocked: false };
            self.clients.push(Some(client));
        }
    }

    fn serve(&mut self, key: u64, flags: EventFlags, buffer: &mut [u8]) {
        if flags.contains(EventFlags::OUT) {
            self.flush(key);
        }
        let Some(client) = client_mut(&mut self.clients, key) else { return };
        let read = match client.socket.read(buffer) {
            Ok(0) => return self.close(key),
            Ok(read) => read,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return,
            Err(_) => return self.close(key),
        };
        let mut rest = std::mem::take(&mut client.unparsed);
        let used = if rest.is_empty() {
            let used = self.handle_packets(key, &buffer[..read]);
            rest.extend_from_slice(&buffer[used..read]);
            0
        } else {
            rest.extend_from_slice(&buffer[..read]);
            self.handle_packets(key, &rest)
        };
        rest.drain(..used);
        if let Some(client) = client_mut(&mut self.clients, key) {
            client.unparsed = rest;
        }
    }

    /// Handles all complete packets, and returns their total length.
    fn handle_packets(&mut self, key: u64, bytes: &[u8]) -> usize {
        let mut at = 0;
        while let Some((header, length)) =
            parse_fixed_header(&bytes[at..]).filter(|(header, length)| bytes.len() - at >= header + length)
        {
            let packet = &bytes[at..at + header + length];
            at += packet.len();
            match packet[0] >> 4 {
                1 => self.send(key, &[0x20, 2, 0, 0]),
                3 => self.publish(key, packet, header),
                5 => self.acknowledge(key, 0x62, packet, 2),
                6 => self.acknowledge(key, 0x70, packet, 2),
                8 => self.subscribe(key, packet, header),
                12 => self.send(key, &[0xd0, 0]),
                14 => self.close(key),
                _ => {} // PUBACK, PUBCOMP: nothing waits for them
            }
        }
        at
    }

    fn publish(&mut self, from: u64, packet: &[u8], header: usize) {
        let qos = packet[0] >> 1 & 3;
        let Some(topic) = parse_string(packet, header) else { return };
        let id_at = header + 2 + topic.len();
        let wildcard = topic.iter().rposition(|byte| *byte == b'/').map(|slash| &topic[..slash]);
        for name in [Some(topic), wildcard].into_iter().flatten() {
            let Some(readers) = self.topics.get_mut(name) else { continue };
            let member = readers.members.get(readers.next_member % readers.members.len().max(1)).copied();
            readers.next_member += 1;
            for key in readers.unshared.iter().copied().chain(member) {
                let Some(client) = client_mut(&mut self.clients, key) else { continue };
                let begin = client.out.len();
                client.out.extend_from_slice(packet);
                client.out[begin] = 0x30 | qos << 1;
                if qos > 0 {
                    client.last_id = client.last_id.checked_add(1).unwrap_or(1);
                    client.out[begin + id_at..begin + id_at + 2].copy_from_slice(&client.last_id.to_be_bytes());
                }
                if !std::mem::replace(&mut client.is_dirty, true) {
                    self.dirty.push(key);
                }
            }
        }
        if qos > 0 {
            self.acknowledge(from, if qos == 1 { 0x40 } else { 0x50 }, packet, id_at);
        }
    }

    /// Sends an acknowledgement with the packet id at offset `id_at`.
    fn acknowledge(&mut self, key: u64, first: u8, packet: &[u8], id_at: usize) {
        if let Some(&[high, low]) = packet.get(id_at..id_at + 2) {
            self.send(key, &[first, 2, high, low]);
        }
    }

    fn subscribe(&mut self, key: u64, packet: &[u8], header: usize) {
        let mut suback = vec![0x90, 2, packet[header], packet[header + 1]];
        let mut at = header + 2;
        while let Some(filter) = parse_string(packet, at) {
            at += 2 + filter.len();
            suback.push(packet.get(at).copied().unwrap_or_default());
            suback[1] += 1;
            at += 1;
            let shared = filter.strip_prefix(b"$share/").and_then(|rest| rest.splitn(2, |byte| *byte == b'/').nth(1));
            let topic = shared.unwrap_or(filter);
            let topic = topic.strip_suffix(b"/+").or(topic.strip_suffix(b"/#")).unwrap_or(topic);
            let readers = self.topics.entry(topic.to_vec()).or_default();
            if shared.is_some() { &mut readers.members } else { &mut readers.unshared }.push(key);
        }
        self.send(key, &suback);
    }

    fn send(&mut self, key: u64, bytes: &[u8]) {
        if let Some(client) = client_mut(&mut self.clients, key) {
            client.out.extend_from_slice(bytes);
            if !std::mem::replace(&mut client.is_dirty, true) {
                self.dirty.push(key);
            }
        }
    }

    fn flush(&mut self, key: u64) {
        let Some(client) = client_mut(&mut self.clients, key) else { return };
        client.is_dirty = false;
        let mut written = 0;
        while written < client.out.len() {
            match client.socket.write(&client.out[written..]) {
                Ok(count) => written += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock && client.out.len() < MAX_OUTPUT => break,
                Err(_) => return self.close(key),
            }
        }
        client.out.drain(..written);
        let is_blocked = !client.out.is_empty();
        if is_blocked != std::mem::replace(&mut client.is_blocked, is_blocked) {
            let flags = if is_blocked { EventFlags::IN | EventFlags::OUT } else { EventFlags::IN };
            if epoll::modify(&self.epoll, &client.socket, EventData::new_u64(key), flags).is_err() {
                self.close(key);
            }
        }
    }

    fn close(&mut self, key: u64) {
        if let Some(place) = self.clients.get_mut(usize::try_from(key).unwrap_or_default()) {
            *place = None;
        }
        for readers in self.topics.values_mut() {
            readers.unshared.retain(|reader| *reader != key);
            readers.members.retain(|reader| *reader != key);
        }
    }
}

fn client_mut(clients: &mut [Option<Client>], key: u64) -> Option<&mut Client> {
    clients.get_mut(usize::try_from(key).ok()?)?.as_mut()
}

fn parse_fixed_header(bytes: &[u8]) -> Option<(usize, usize)> {
    let mut length = 0;
    for (place, byte) in bytes.get(1..)?.iter().take(4).enumerate() {
        length |= usize::from(byte & 0x7f) << (7 * place);
        if byte & 0x80 == 0 {
            return Some((2 + place, length));
        }
    }
    None
}

fn parse_string(packet: &[u8], at: usize) -> Option<&[u8]> {
    let length = usize::from(u16::from_be_bytes([*packet.get(at)?, *packet.get(at + 1)?]));
    packet.get(at + 2..at + 2 + length)
}
