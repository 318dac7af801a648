//! Entry points for the fuzz targets into the code that reads data from other nodes. The broker does not use them.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use brokerd_base::legacy;
use brokerd_base::registry::Clock;
use brokerd_base::router::{Index, PeerSlot};
use brokerd_base::tickets::Tickets;
use mqtt::Time;
use prost::Message as _;
use proto::claims::{Reply, Request, request};
use proto::peer::frame::Body;
use proto::peer::{Frame, Hello, Rows, TicketKeys};
use tokio::time::Instant;

use super::claims::wire;
use super::{RouteSum, gossip, versions};
use crate::links::frames::{FrameReader, FrameWriter, MAX_CONTROL_FRAME};
use crate::messages::inbound;
use crate::peering::{handshake, ticket_keys};
use crate::routes::peer_index::PeerIndex;
use crate::routes::remote::RemoteRoutes;

/// Reads all frames of a trusted link and applies each of them like a node.
///
/// # Panics
/// If the resulting state is inconsistent, which is what the fuzzer looks for.
pub fn peer_link(bytes: &[u8]) {
    let read = pin!(read_frames(bytes)).poll(&mut Context::from_waker(Waker::noop()));
    assert_eq!(read, Poll::Ready(()), "bytes that are there are not waited for");
}

async fn read_frames(bytes: &[u8]) {
    let mut reader = FrameReader::new(bytes);
    reader.set_limit(MAX_CONTROL_FRAME);
    let mut routes = Routes::default();
    while let Ok(Some(frame)) = reader.next().await {
        let again = Frame::decode(frame.encode_to_vec().as_slice());
        assert!(again.as_ref() == Ok(&frame), "{again:?} was {frame:?}");
        match frame.body {
            Some(Body::Forward(forward)) => forward.messages.iter().for_each(check_message),
            Some(Body::Rows(rows)) => routes.apply(rows),
            Some(Body::TicketKeys(keys)) => check_keys(&keys),
            _ => {}
        }
    }
}

fn check_message(sent: &proto::peer::Message) {
    if let Ok(message) = inbound::decode(sent, Time(1_000_000)) {
        assert!(mqtt::topic::valid_name(message.topic()), "{message:?}");
        assert_eq!((message.topic_bytes(), message.payload()), (&*sent.topic, &*sent.payload));
        assert_eq!(message.properties(), &*sent.properties);
    }
}

/// A node keeps only a few ticket keys, however many a peer sends, and never prints them.
fn check_keys(told: &TicketKeys) {
    let (tickets, now) = (Tickets::default(), Instant::now());
    let own = tickets.list(now).len();
    tickets.take(&"peer".into(), ticket_keys::decode(told), now);
    let taken = tickets.list(now).split_off(own);
    assert!(taken.len() <= told.keys.len().min(8), "{told:?}: {taken:?}");
}

/// The routes of a peer, beside the set of filters that they come from.
#[derive(Default)]
struct Routes {
    index: Index,
    remote: RemoteRoutes,
    filters: BTreeSet<String>,
    listed: BTreeSet<String>,
}

impl Routes {
    /// For any input, the index has every filter, and nothing that the table does not count.
    fn apply(&mut self, rows: Rows) {
        let index = PeerIndex { global: &self.index, peer: PeerSlot(0) };
        if self.remote.apply(rows.clone(), &index).is_err() {
            return;
        }
        if rows.snapshot && rows.first {
            self.listed.clear();
        }
        for row in rows.rows {
            match (rows.snapshot, row.present) {
                (true, _) => self.listed.insert(row.filter),
                (false, true) => self.filters.insert(row.filter),
                (false, false) => self.filters.remove(&row.filter),
            };
        }
        if rows.snapshot && rows.last {
            self.filters = std::mem::take(&mut self.listed);
        }
        if self.remote.applied().is_some() {
            let (head, texts) = (self.remote.head(), RouteSum::of(&self.index.remote_texts(index.peer)));
            assert!(!self.remote.needs_snapshot(head, Instant::now(), &index));
            let found = texts.plus(self.remote.exact_filter_sum(&index));
            assert_eq!(found, RouteSum { routes: self.remote.len() as u64, hash: head.hash });
            let lost = self.filters.iter().find(|filter| !self.index.holders(filter).1.contains(index.peer));
            assert_eq!(lost, None);
        }
    }
}

/// Reads the first frame of an unauthenticated peer, and a hello as a node would.
///
/// # Panics
/// If the decoded data is inconsistent.
pub fn peer_handshake(bytes: &[u8]) {
    let mut reader = FrameReader::new(bytes);
    let read = pin!(reader.next()).poll(&mut Context::from_waker(Waker::noop()));
    let Poll::Ready(read) = read else { panic!("bytes that are there are not waited for") };
    let Ok(Some(frame)) = read else { return };
    match frame.body {
        Some(Body::Hello(hello)) => check_hello(&hello),
        Some(body) => {
            let mut writer = FrameWriter::new(Vec::new());
            assert!(writer.push(frame.hlc, body).is_ok(), "what a stranger may say fits a frame");
        }
        None => {}
    }
}

fn check_hello(hello: &Hello) {
    let from = IpAddr::V4(Ipv4Addr::LOCALHOST);
    if let Ok(address) = handshake::address_of(hello, from) {
        assert!(!address.ip().is_unspecified(), "nobody can be dialed at {address}");
    }
    if versions::check_peer(&hello.version, hello.oldest, hello.protocol).is_ok() {
        assert!((hello.oldest..=hello.protocol).contains(&versions::PROTOCOL), "{hello:?}");
    }
}

/// Reads the bytes both as a request about client ids and as an answer.
///
/// # Panics
/// If the decoded data is inconsistent.
pub fn claims(bytes: &[u8]) {
    const SKEW: Duration = Duration::from_secs(60);
    if let Some((kind, body)) = bytes.split_first()
        && let Some((call, answer)) = legacy::decode_call(u32::from(kind % 20), body.to_vec().into())
    {
        let (kind, body, _) = legacy::encode_call(call, answer.form);
        assert!(legacy::decode_call(kind, body).is_some(), "a call is readable after it was written again");
    }
    if let Ok(reply) = Reply::decode(bytes) {
        assert_eq!(Reply::decode(reply.encode_to_vec().as_slice()), Ok(reply));
    }
    let clock = Clock::new(0, SKEW);
    let Ok(request) = Request::decode(bytes) else { return };
    let read = wire::check_request(request, &clock);
    assert!(clock.high_water() <= Clock::new(0, SKEW).now() + 61_000_000, "a clock far ahead was believed");
    let Ok(what) = read else { return };
    assert!(Request::decode(bytes).is_ok_and(|request| request.what.as_ref() == Some(&what)));
    if let request::What::Entrust(entrusted) = what {
        for will in entrusted.wills.into_iter().filter_map(|will| wire::decode_will(will).ok()) {
            assert!(mqtt::topic::valid_name(will.will.message.topic()), "{will:?}");
        }
    }
}

/// Reads the bytes as a datagram from anyone, and as a node's own description from an opened datagram.
pub fn gossip(bytes: &[u8]) {
    gossip::fuzz::datagrams(bytes);
    if let Ok(text) = std::str::from_utf8(bytes) {
        gossip::fuzz::check_route_head(text);
    }
}
