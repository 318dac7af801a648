//! A DNS client. If a server refuses, fails or does not answer, the client asks the next one, then all of them again.
//! The timeout of one query is short, because a poll has only a few seconds.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use ring::rand::{SecureRandom, SystemRandom};
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, QCLASS, QTYPE, Question, RCODE, TYPE};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

use super::{MAX_ADDRESSES, escape_for_log};

pub(super) const NO_SUCH_NAME: &str = "the name does not exist";
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_ROUNDS: usize = 5;
/// The limit for a datagram is 512 bytes unless the query allows more (RFC 1035, 4.2.1). This leaves room to spare.
const MAX_DATAGRAM: usize = 4096;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Record {
    Address(IpAddr),
    /// Host and port of an SRV record.
    Service(String, u16),
}

#[derive(Debug)]
enum QueryError {
    /// An authoritative answer, so other servers need not be asked.
    NoSuchName,
    /// Another server may succeed.
    Failed(String),
    Timeout,
}

/// Asks the servers in turn until one answers. An empty result means that the name exists without records of this type.
pub(super) async fn resolve(servers: &[SocketAddr], name: &str, record: TYPE) -> Result<Vec<Record>, String> {
    let mut last = "DNS does not answer".to_owned();
    for _ in 0..MAX_ROUNDS {
        let mut was_silent = false;
        for server in servers {
            match query_server(*server, name, record).await {
                Ok(records) => return Ok(records),
                Err(QueryError::NoSuchName) => return Err(NO_SUCH_NAME.to_owned()),
                Err(QueryError::Failed(why)) => last = why,
                Err(QueryError::Timeout) => was_silent = true,
            }
        }
        if !was_silent {
            break; // all servers refused or failed: retry at the next poll
        }
    }
    Err(last)
}

async fn query_server(server: SocketAddr, name: &str, record: TYPE) -> Result<Vec<Record>, QueryError> {
    let failed = |why: &str| QueryError::Failed(format!("DNS error: {}", escape_for_log(why)));
    let mut id = [0; 2];
    SystemRandom::new().fill(&mut id).map_err(|_| failed("the system provides no random numbers"))?;
    let mut query = Packet::new_query(u16::from_be_bytes(id));
    query.set_flags(PacketFlag::RECURSION_DESIRED);
    let name = Name::new(name).map_err(|_| failed("the name is not valid"))?;
    query.questions.push(Question::new(name, QTYPE::TYPE(record), QCLASS::CLASS(CLASS::IN), false));
    let question = query.build_bytes_vec().map_err(|error| failed(&error.to_string()))?;
    let exchanged = timeout(QUERY_TIMEOUT, send_query(server, &question)).await.map_err(|_| QueryError::Timeout)?;
    let answer = exchanged.map_err(|error| failed(&error.to_string()))?;
    parse_answer(&answer).map_err(|trouble| trouble.unwrap_or_else(|| failed("the answer is malformed")))
}

/// Uses UDP, then TCP if the answer was truncated.
async fn send_query(server: SocketAddr, question: &[u8]) -> std::io::Result<Vec<u8>> {
    let own: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((own, 0)).await?;
    socket.connect(server).await?;
    socket.send(question).await?;
    let mut datagram = vec![0; MAX_DATAGRAM];
    loop {
        let length = socket.recv(&mut datagram).await?;
        let answer = &datagram[..length];
        // Skip late answers and unrelated datagrams. The answer must repeat the random id and the question.
        let is_its = answer.len() >= question.len() && answer[..2] == question[..2] && answer[2] & 0x80 != 0;
        if is_its && answer[12..question.len()].eq_ignore_ascii_case(&question[12..]) {
            let is_cut = answer[2] & 0x02 != 0;
            return if is_cut { send_query_tcp(server, question).await } else { Ok(answer.to_vec()) };
        }
    }
}

async fn send_query_tcp(server: SocketAddr, question: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(question.len()).map_err(std::io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), question].concat()).await?;
    let mut answer = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

/// Returns `None` as the error for malformed answers.
fn parse_answer(answer: &[u8]) -> Result<Vec<Record>, Option<QueryError>> {
    let answer = Packet::parse(answer).map_err(|_| None)?;
    match answer.rcode() {
        RCODE::NoError => {}
        RCODE::NameError => return Err(Some(QueryError::NoSuchName)),
        other => return Err(Some(QueryError::Failed(format!("DNS error: {other:?}")))),
    }
    let record = |rdata: &RData<'_>| match rdata {
        RData::A(a) => Some(Record::Address(Ipv4Addr::from(a.address).into())),
        RData::AAAA(aaaa) => Some(Record::Address(Ipv6Addr::from(aaaa.address).into())),
        // RFC 2782: the target `.` means that there is no such service.
        RData::SRV(srv) => {
            (!srv.target.get_labels().is_empty()).then(|| Record::Service(srv.target.to_string(), srv.port))
        }
        _ => None, // CNAME: the server has resolved it
    };
    Ok(answer.answers.iter().filter_map(|answer| record(&answer.rdata)).take(MAX_ADDRESSES).collect())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use simple_dns::ResourceRecord;
    use simple_dns::rdata::A;
    use tokio::net::TcpListener;

    use super::*;

    const ADDRESS_RECORD: Record = Record::Address(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 7)));

    fn answer(question: &[u8], code: RCODE, is_cut: bool) -> Vec<u8> {
        let mut answer = Packet::parse(question).unwrap().into_reply();
        *answer.rcode_mut() = code;
        if is_cut {
            answer.set_flags(PacketFlag::TRUNCATION);
        } else if code == RCODE::NoError {
            let address = RData::A(A { address: Ipv4Addr::new(10, 0, 0, 7).into() });
            answer.answers.push(ResourceRecord::new(Name::new_unchecked("n.test"), CLASS::IN, 1, address));
        }
        answer.build_bytes_vec().unwrap()
    }

    /// Answers queries with these results in order. `None` loses the datagram.
    async fn server(answers: Vec<Option<(RCODE, bool)>>) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut datagram = [0; 512];
            for next in answers {
                let (length, from) = socket.recv_from(&mut datagram).await.unwrap();
                if let Some((code, is_cut)) = next {
                    socket.send_to(b"not an answer", from).await.unwrap();
                    socket.send_to(&answer(&datagram[..length], code, is_cut), from).await.unwrap();
                }
            }
            std::future::pending::<()>().await; // keeps the port in use
        });
        address
    }

    #[tokio::test]
    async fn failed_or_lost_dns_query_is_repeated() {
        let good = Some((RCODE::NoError, false));
        for answers in [Some((RCODE::ServerFailure, false)), Some((RCODE::Refused, false))] {
            let servers = [server(vec![answers]).await, server(vec![good]).await];
            assert_eq!(resolve(&servers, "n.test", TYPE::A).await, Ok(vec![ADDRESS_RECORD]));
        }
        let servers = [server(vec![None, good]).await];
        assert_eq!(resolve(&servers, "n.test", TYPE::A).await, Ok(vec![ADDRESS_RECORD]));
        let servers = [server(vec![Some((RCODE::NameError, false))]).await, server(vec![good]).await];
        assert_eq!(resolve(&servers, "n.test", TYPE::A).await, Err("the name does not exist".into()));
        let servers = [server(vec![Some((RCODE::Refused, false))]).await];
        assert_eq!(resolve(&servers, "n.test", TYPE::A).await, Err("DNS error: Refused".into()));
    }

    #[tokio::test]
    async fn truncated_answer_falls_back_to_tcp() {
        // Another process may use the same port for TCP.
        let (address, listener) = loop {
            let address = server(vec![Some((RCODE::NoError, true))]).await;
            if let Ok(listener) = TcpListener::bind(address).await {
                break (address, listener);
            }
        };
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut question = vec![0; usize::from(stream.read_u16().await.unwrap())];
            stream.read_exact(&mut question).await.unwrap();
            let answer = answer(&question, RCODE::NoError, false);
            stream.write_all(&[&(answer.len() as u16).to_be_bytes(), &answer[..]].concat()).await.unwrap();
        });
        assert_eq!(resolve(&[address], "n.test", TYPE::A).await, Ok(vec![ADDRESS_RECORD]));
    }
}
