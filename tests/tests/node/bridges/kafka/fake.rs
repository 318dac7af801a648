//! A Kafka server with one topic, `log`. Unlike kcat's cluster it can throttle, lose a response, grow, and check a login.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::{Buf, BufMut};
use serde_json::Value;
use tests::wait::{MAX_WAIT, eventually};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const METADATA: i16 = 3;
const SASL_HANDSHAKE: i16 = 17;
const API_VERSIONS: i16 = 18;
const INIT_PRODUCER_ID: i16 = 22;
const SASL_AUTHENTICATE: i16 = 36;

const UNKNOWN_TOPIC: i16 = 3;
const MESSAGE_TOO_LARGE: i16 = 10;
const NOT_ENOUGH_REPLICAS: i16 = 19;
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;
const SASL_AUTHENTICATION_FAILED: i16 = 58;

#[derive(Clone, Copy, Default)]
pub(super) enum Idempotence {
    #[default]
    Allowed,
    Denied,
    Unknown,
}

#[derive(Clone, Debug)]
pub(super) struct Record {
    pub(super) partition: i32,
    pub(super) key: String,
    pub(super) payload: String,
}

#[derive(Default)]
pub(super) struct State {
    /// The host that clients are told to use.
    pub(super) host: String,
    pub(super) partitions: i32,
    pub(super) max_batch_bytes: usize,
    pub(super) throttle_ms: i32,
    pub(super) idempotence: Idempotence,
    /// Reads requests, and neither executes nor answers them.
    pub(super) is_silent: bool,
    pub(super) denies_writes: bool,
    pub(super) failing_partition: Option<i32>,
    /// Closes the connection after this many writes, instead of answering.
    pub(super) responses_to_lose: usize,
    /// What a client must send for SASL/PLAIN.
    pub(super) login: &'static str,
    pub(super) records: Vec<Record>,
    pub(super) was_asked_to_create: bool,
    port: u16,
    producers: i64,
    /// The next sequence number of each producer id, epoch and partition.
    sequences: HashMap<(i64, i16, i32), i32>,
}

pub(super) struct FakeKafka {
    pub(super) address: SocketAddr,
    state: Arc<Mutex<State>>,
    _accepting: AbortOnDropHandle<()>,
}

impl FakeKafka {
    pub(super) async fn start(tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (host, port) = (address.ip().to_string(), address.port());
        let state = State { host, port, partitions: 1, max_batch_bytes: 1_048_588, ..State::default() };
        let state = Arc::new(Mutex::new(state));
        let accepting = tokio::spawn(accept(listener, tls, state.clone()));
        Self { address, state, _accepting: AbortOnDropHandle::new(accepting) }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Waits for at least `count` records, and returns all.
    pub(super) async fn records(&self, count: usize) -> Vec<Record> {
        eventually(MAX_WAIT, &format!("Kafka has {count} records"), async || {
            let records = &self.state().records;
            if records.len() >= count { Ok(records.clone()) } else { Err(records.len().to_string()) }
        })
        .await
    }
}

async fn accept(listener: TcpListener, tls: Option<TlsAcceptor>, state: Arc<Mutex<State>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let (tls, state) = (tls.clone(), state.clone());
        tokio::spawn(async move {
            match tls {
                Some(tls) => serve(tls.accept(stream).await.ok()?, &state).await,
                None => serve(stream, &state).await,
            }
        });
    }
}

async fn serve(mut stream: impl AsyncRead + AsyncWrite + Unpin, state: &Mutex<State>) -> Option<()> {
    loop {
        let mut request = vec![0; stream.read_u32().await.ok()? as usize];
        stream.read_exact(&mut request).await.ok()?;
        if state.lock().unwrap().is_silent {
            continue;
        }
        let response = state.lock().unwrap().respond(&request)?;
        stream.write_all(&[&(response.len() as u32).to_be_bytes(), &response[..]].concat()).await.ok()?;
        stream.flush().await.ok()?;
    }
}

impl State {
    /// `None` closes the connection.
    fn respond(&mut self, mut request: &[u8]) -> Option<Vec<u8>> {
        let (api, _version) = (request.get_i16(), request.get_i16());
        let mut out = request.get_i32().to_be_bytes().to_vec();
        let _client = string(&mut request);
        match api {
            API_VERSIONS => self.api_versions(&mut out),
            METADATA => self.metadata(request, &mut out),
            INIT_PRODUCER_ID => self.init_producer_id(&mut out),
            PRODUCE => self.produce(request, &mut out)?,
            SASL_HANDSHAKE => out.put_slice(b"\0\0\0\0\0\x01\0\x05PLAIN"),
            SASL_AUTHENTICATE => {
                let is_right = &request[4..] == self.login.as_bytes();
                out.put_i16(if is_right { 0 } else { SASL_AUTHENTICATION_FAILED });
                put_string(&mut out, if is_right { "" } else { "Invalid username or password" });
                out.put_i32(0);
            }
            _ => panic!("unexpected Kafka request {api}"),
        }
        Some(out)
    }

    /// Version 3. Clients use the current record format only if the server also lists `FETCH`.
    fn api_versions(&self, out: &mut Vec<u8>) {
        let mut apis = vec![
            (PRODUCE, 3),
            (FETCH, 4),
            (METADATA, 4),
            (SASL_HANDSHAKE, 1),
            (API_VERSIONS, 3),
            (SASL_AUTHENTICATE, 0),
        ];
        if !matches!(self.idempotence, Idempotence::Unknown) {
            apis.push((INIT_PRODUCER_ID, 0));
        }
        out.put_i16(0);
        out.put_u8(apis.len() as u8 + 1);
        for (api, newest) in apis {
            [api, 0, newest].into_iter().for_each(|number| out.put_i16(number));
            out.put_u8(0); // tags
        }
        out.put_bytes(0, 5); // throttle time and tags
    }

    /// Version 4.
    fn metadata(&mut self, mut request: &[u8], out: &mut Vec<u8>) {
        let topics: Vec<_> = (0..request.get_i32()).map(|_| string(&mut request)).collect();
        self.was_asked_to_create |= request.get_u8() != 0 && !topics.is_empty();
        put_numbers(out, &[0, 1, 1]); // throttle time, and one server with the id 1
        put_string(out, &self.host);
        out.put_i32(self.port.into());
        put_string(out, "rack");
        put_string(out, "cluster");
        put_numbers(out, &[1, topics.len() as i32]);
        for topic in topics {
            let (error, partitions) = if topic == "log" { (0, self.partitions) } else { (UNKNOWN_TOPIC, 0) };
            out.put_i16(error);
            put_string(out, &topic);
            out.put_u8(0); // not internal
            out.put_i32(partitions);
            for partition in 0..partitions {
                out.put_i16(0);
                put_numbers(out, &[partition, 1, 1, 1, 1, 1]); // the server is leader, replica and in sync
            }
        }
    }

    fn init_producer_id(&mut self, out: &mut Vec<u8>) {
        self.producers += 1;
        out.put_i32(0);
        out.put_i16(if matches!(self.idempotence, Idempotence::Denied) { CLUSTER_AUTHORIZATION_FAILED } else { 0 });
        out.put_i64(self.producers);
        out.put_i16(0);
    }

    /// Version 3.
    fn produce(&mut self, mut request: &[u8], out: &mut Vec<u8>) -> Option<()> {
        let _transaction = string(&mut request);
        assert_eq!(request.get_i16(), -1, "acks=all");
        let (_timeout, _topics, topic) = (request.get_i32(), request.get_i32(), string(&mut request));
        let partitions = request.get_i32();
        out.put_i32(1);
        put_string(out, &topic);
        out.put_i32(partitions);
        for _ in 0..partitions {
            let (partition, len) = (request.get_i32(), request.get_i32());
            out.put_i32(partition);
            out.put_i16(self.append(partition, take(&mut request, len as usize)));
            out.put_i64(0); // offset
            out.put_i64(-1); // time
        }
        out.put_i32(self.throttle_ms);
        if self.responses_to_lose > 0 {
            self.responses_to_lose -= 1;
            return None;
        }
        Some(())
    }

    /// Returns the error code.
    fn append(&mut self, partition: i32, mut batch: &[u8]) -> i16 {
        if self.denies_writes {
            return TOPIC_AUTHORIZATION_FAILED;
        }
        if self.failing_partition == Some(partition) {
            return NOT_ENOUGH_REPLICAS;
        }
        if batch.len() > self.max_batch_bytes {
            return MESSAGE_TOO_LARGE;
        }
        batch.advance(43); // the fields before the producer id
        let (producer, epoch, sequence, count) = (batch.get_i64(), batch.get_i16(), batch.get_i32(), batch.get_i32());
        if producer >= 0 {
            let next = self.sequences.entry((producer, epoch, partition)).or_default();
            if sequence < *next {
                return 0;
            }
            *next = sequence + count;
        }
        for _ in 0..count {
            let mut record = &varint_bytes(&mut batch)[1..];
            let (_time, _offset) = (varint(&mut record), varint(&mut record));
            let key = String::from_utf8(varint_bytes(&mut record).to_vec()).unwrap();
            let value: Value = serde_json::from_slice(varint_bytes(&mut record)).unwrap();
            self.records.push(Record { partition, key, payload: value["payload"].as_str().unwrap().to_owned() });
        }
        0
    }
}

fn take<'a>(from: &mut &'a [u8], len: usize) -> &'a [u8] {
    from.split_off(..len).unwrap()
}

fn string(from: &mut &[u8]) -> String {
    let len = from.get_i16().max(0);
    String::from_utf8(take(from, len as usize).to_vec()).unwrap()
}

/// Returns the magnitude only.
fn varint(from: &mut &[u8]) -> usize {
    let len = from.iter().position(|byte| *byte < 0x80).unwrap() + 1;
    take(from, len).iter().rev().fold(0, |number, byte| number << 7 | usize::from(byte & 0x7f)) >> 1
}

fn varint_bytes<'a>(from: &mut &'a [u8]) -> &'a [u8] {
    let len = varint(from);
    take(from, len)
}

fn put_string(out: &mut Vec<u8>, text: &str) {
    out.put_i16(text.len() as i16);
    out.put_slice(text.as_bytes());
}

fn put_numbers(out: &mut Vec<u8>, numbers: &[i32]) {
    numbers.iter().for_each(|number| out.put_i32(*number));
}
