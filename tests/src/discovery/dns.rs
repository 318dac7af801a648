//! A mock DNS server over UDP, with A, AAAA and SRV records that the test sets. It can be made to fail.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use tokio::net::UdpSocket;
use tokio::task::JoinSet;

const A: u16 = 1;
const AAAA: u16 = 28;
const SRV: u16 = 33;
const SERVFAIL: u8 = 2;
const NXDOMAIN: u8 = 3;

#[derive(Debug)]
pub struct DnsServer {
    address: SocketAddr,
    zone: Arc<Mutex<Zone>>,
    _task: JoinSet<()>,
}

#[derive(Debug, Default)]
struct Zone {
    hosts: BTreeMap<String, Vec<IpAddr>>,
    services: BTreeMap<String, Vec<(String, u16)>>,
    is_broken: bool,
    is_silent: bool,
    /// Drops AAAA queries, as some middleboxes do.
    drops_v6: bool,
    dropped_names: Vec<String>,
    queries: u64,
}

impl DnsServer {
    pub async fn start() -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let (address, zone) = (socket.local_addr().expect("an address"), Arc::<Mutex<Zone>>::default());
        let mut task = JoinSet::new();
        task.spawn(serve(socket, zone.clone()));
        Self { address, zone, _task: task }
    }

    /// For `cluster.dns.server`.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets the addresses of a name. A name without addresses still exists.
    pub fn set_host(&self, name: &str, addresses: &[IpAddr]) {
        self.zone.lock().unwrap().hosts.insert(name.to_owned(), addresses.to_vec());
    }

    /// Makes `service` point to these nodes, each with a host name of its own.
    pub fn set_service(&self, service: &str, nodes: &[SocketAddr]) {
        let target = |(at, node): (usize, &SocketAddr)| (format!("h{at}.{service}"), node.port());
        let targets: Vec<_> = nodes.iter().enumerate().map(target).collect();
        for ((host, _), node) in targets.iter().zip(nodes) {
            self.set_host(host, &[node.ip()]);
        }
        self.zone.lock().unwrap().services.insert(service.to_owned(), targets);
    }

    pub fn clear(&self) {
        let mut zone = self.zone.lock().unwrap();
        zone.hosts.clear();
        zone.services.clear();
    }

    /// Whether the server answers SERVFAIL.
    pub fn set_broken(&self, is_broken: bool) {
        self.zone.lock().unwrap().is_broken = is_broken;
    }

    pub fn set_silent(&self, is_silent: bool) {
        self.zone.lock().unwrap().is_silent = is_silent;
    }

    pub fn drop_aaaa_queries(&self) {
        self.zone.lock().unwrap().drops_v6 = true;
    }

    pub fn drop_queries_for(&self, name: &str) {
        self.zone.lock().unwrap().dropped_names.push(name.to_owned());
    }

    #[must_use]
    pub fn queries(&self) -> u64 {
        self.zone.lock().unwrap().queries
    }
}

async fn serve(socket: UdpSocket, zone: Arc<Mutex<Zone>>) {
    let mut datagram = [0; 1500];
    while let Ok((length, from)) = socket.recv_from(&mut datagram).await {
        let answer = {
            let mut zone = zone.lock().unwrap();
            zone.queries += 1;
            if zone.is_silent { None } else { zone.respond(&datagram[..length]) }
        };
        if let Some(answer) = answer {
            let _ = socket.send_to(&answer, from).await;
        }
    }
}

impl Zone {
    /// Builds a response as in RFC 1035, 4.1: the header, the original question, and the records. Each record's name is
    /// a compression pointer to the name in the question.
    fn respond(&self, query: &[u8]) -> Option<Vec<u8>> {
        let (name, end) = read_name(query.get(12..)?)?;
        let question = query.get(12..12 + end + 4)?;
        let record = u16::from_be_bytes([question[end], question[end + 1]]);
        if (record == AAAA && self.drops_v6) || self.dropped_names.contains(&name) {
            return None;
        }
        let is_known = self.hosts.contains_key(&name) || self.services.contains_key(&name);
        let data: Vec<Vec<u8>> = match record {
            A | AAAA => self.hosts.get(&name).into_iter().flatten().filter_map(|ip| encode_ip(*ip, record)).collect(),
            SRV => self.services.get(&name).into_iter().flatten().map(encode_srv).collect(),
            _ => Vec::new(),
        };
        let code = if self.is_broken { SERVFAIL } else { u8::from(!is_known) * NXDOMAIN };
        let data = if code == 0 { data } else { Vec::new() };
        let mut answer = query[..2].to_vec();
        answer.extend([0x81, 0x80 | code, 0, 1]);
        answer.extend((data.len() as u16).to_be_bytes());
        answer.extend([0; 4]);
        answer.extend(question);
        for data in data {
            answer.extend([0xc0, 12]);
            answer.extend(record.to_be_bytes());
            answer.extend([0, 1, 0, 0, 0, 60]); // class IN, and a TTL of a minute that nodes must ignore
            answer.extend((data.len() as u16).to_be_bytes());
            answer.extend(data);
        }
        Some(answer)
    }
}

fn encode_ip(ip: IpAddr, record: u16) -> Option<Vec<u8>> {
    match (ip, record) {
        (IpAddr::V4(ip), A) => Some(ip.octets().to_vec()),
        (IpAddr::V6(ip), AAAA) => Some(ip.octets().to_vec()),
        _ => None,
    }
}

fn encode_srv((target, port): &(String, u16)) -> Vec<u8> {
    let mut data = vec![0, 0, 0, 0];
    data.extend(port.to_be_bytes());
    for label in target.split('.') {
        data.push(label.len() as u8);
        data.extend(label.as_bytes());
    }
    data.push(0);
    data
}

/// The name, and the offset after it.
fn read_name(bytes: &[u8]) -> Option<(String, usize)> {
    let (mut at, mut labels) = (0, Vec::new());
    loop {
        let length = usize::from(*bytes.get(at)?);
        at += 1;
        if length == 0 {
            return Some((labels.join(".").to_lowercase(), at));
        }
        labels.push(String::from_utf8_lossy(bytes.get(at..at + length)?).into_owned());
        at += length;
    }
}
