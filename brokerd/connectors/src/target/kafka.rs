//! Sends messages to Kafka, with a record for each. The key of a record is its MQTT topic, so the messages of a topic stay in
//! order, and other producers choose the same partition.
//!
//! Why librdkafka: docs/contributing/decisions/0034-kafka-bridges-use-librdkafka.md

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bridge::{Failure, Kind};
use brokerd_base::{escape_for_log, http_client};
use brokerd_config::{Bridge, Sasl, Target};
use parking_lot::Mutex;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer as _, ProducerContext, PurgeConfig, ThreadedProducer};
use rdkafka::{ClientConfig, ClientContext};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::message::Record;
use super::sink::SinkResponse;

/// How long to wait for the metadata of the topic. The second wait is skipped if every server has failed during the first.
const METADATA_TIMEOUTS: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(8)];
/// New partitions are in use after this time, or after the bridge's `timeout` if that is shorter.
const METADATA_REFRESH: Duration = Duration::from_secs(30);
/// A connection may be silent for half of the bridge's `timeout`, within these limits.
const MIN_SILENCE: Duration = Duration::from_secs(15);
const MAX_SILENCE: Duration = Duration::from_secs(60);
/// By default, Kafka closes the connection for a request of over 100 MiB, and gives no reason.
const MAX_RECORD_BYTES: usize = 96 << 20;
/// Half of what Kafka accepts by default. A larger record is sent alone.
const MAX_BATCH_BYTES: usize = 512 << 10;
const MAX_RESPONSE_BYTES: usize = 16 << 20;

pub(super) struct Kafka {
    bridge: Bridge,
    mode: ProducerMode,
    /// Has no records in flight. `None` if the last producer was left in an unknown state.
    producer: Option<Producer>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ProducerMode {
    /// Kafka recognizes a request that is sent again.
    Idempotent,
    /// For servers and users that do not allow idempotence. A lost response causes duplicates.
    AtLeastOnce,
}

/// The delivery result of a record.
type Outcome = Result<(), Code>;

impl Kafka {
    pub(super) async fn connect(bridge: &Bridge) -> Result<Self, Failure> {
        let producer = Producer::connect(bridge, ProducerMode::Idempotent).await?;
        Ok(Self { bridge: bridge.clone(), mode: ProducerMode::Idempotent, producer: Some(producer) })
    }

    /// `Ok` means that all in-sync replicas have the record.
    pub(super) async fn send_batch(&mut self, batch: &[Record]) -> Vec<SinkResponse> {
        let deadline = Instant::now() + self.bridge.timeout.mul_f32(0.9);
        let mode = self.mode;
        let mut results = self.attempt(batch.iter().collect(), deadline).await;
        if self.mode != mode {
            let failed = batch.iter().zip(&results).filter(|(_, result)| result.is_err());
            let again = self.attempt(failed.map(|(record, _)| record).collect(), deadline).await;
            for (result, new) in results.iter_mut().filter(|result| result.is_err()).zip(again) {
                *result = new;
            }
        }
        group_answers(batch, results)
    }

    /// Owns the producer meanwhile, so that a cancelled call leaves no records behind that could overtake later ones.
    async fn attempt(&mut self, records: Vec<&Record>, deadline: Instant) -> Vec<Result<(), Failure>> {
        let producer = match self.take_producer(deadline).await {
            Ok(producer) => producer,
            Err(failure) => return vec![Err(failure); records.len()],
        };
        let outcomes = producer.send(&records, deadline).await;
        let results = outcomes.iter().map(|outcome| outcome.map_err(|code| producer.explain(code))).collect();
        let fatal = producer.fatal_error().map(|(code, _)| code);
        let mut errors = outcomes.iter().filter_map(|outcome| outcome.err()).chain(fatal);
        if self.mode == ProducerMode::Idempotent && errors.any(forbids_idempotence) {
            tracing::warn!(
                bridge = self.bridge.name,
                "Kafka does not allow idempotent writes: retries can cause duplicates"
            );
            self.mode = ProducerMode::AtLeastOnce;
        } else if fatal.is_none() && !outcomes.contains(&Err(Code::MessageTimedOut)) {
            self.producer = Some(producer);
        }
        results
    }

    async fn take_producer(&mut self, deadline: Instant) -> Result<Producer, Failure> {
        if let Some(producer) = self.producer.take() {
            return Ok(producer);
        }
        let connecting = timeout_at(deadline, Producer::connect(&self.bridge, self.mode));
        connecting.await.unwrap_or_else(|_| Err(Failure::later(TIMED_OUT)))
    }
}

const TIMED_OUT: &str = "Kafka has not answered in time";

/// Kafka refuses the records of a request together. They thus share one answer, and the bridge halves its batches to
/// find the bad record. That answer comes last, because a success lets the batches grow.
///
/// A single refusal keeps its position: the successes after it prove that the record is at fault.
fn group_answers(batch: &[Record], results: Vec<Result<(), Failure>>) -> Vec<SinkResponse> {
    let is_refusal = |answer: &SinkResponse| matches!(answer.result, Err(Failure { kind: Kind::Refused, .. }));
    let mut answers: Vec<_> =
        batch.chunks(1).zip(results).map(|(one, result)| SinkResponse::for_records(one, result)).collect();
    if answers.iter().filter(|answer| is_refusal(answer)).count() > 1 {
        let shared = answers.extract_if(.., |answer| is_refusal(answer)).reduce(|mut shared, next| {
            shared.numbers.extend(next.numbers);
            shared
        });
        answers.extend(shared);
    }
    answers
}

/// Before Kafka 2.8, idempotence needs the permission `IdempotentWrite` for the cluster.
fn forbids_idempotence(code: Code) -> bool {
    matches!(code, Code::ClusterAuthorizationFailed | Code::UnsupportedFeature | Code::UnsupportedForMessageFormat)
}

fn failure_kind(code: Code) -> Kind {
    match code {
        Code::MessageSizeTooLarge | Code::MessageBatchTooLarge | Code::InvalidRecord | Code::InvalidTimestamp => {
            Kind::Refused
        }
        Code::Authentication
        | Code::SaslAuthenticationFailed
        | Code::TopicAuthorizationFailed
        | Code::ClusterAuthorizationFailed
        | Code::InvalidTopic
        | Code::UnknownTopic
        | Code::UnknownTopicOrPartition => Kind::Misconfigured,
        _ => Kind::Later(None),
    }
}

/// A librdkafka producer for one topic.
struct Producer {
    /// `None` only while it is dropped.
    client: Option<ThreadedProducer<KafkaCallbacks>>,
    events: KafkaCallbacks,
    topic: String,
}

impl Producer {
    async fn connect(bridge: &Bridge, mode: ProducerMode) -> Result<Self, Failure> {
        let password = super::password(bridge).await?;
        let bridge = bridge.clone();
        let (done_tx, done_rx) = oneshot::channel();
        let connect = move || {
            let producer = Self::create(&bridge, mode, password.as_deref().unwrap_or_default());
            drop(done_tx.send(producer.and_then(|producer| producer.find_topic().map(|()| producer))));
        };
        // A node that stops would wait for a blocking task of the runtime.
        let thread = std::thread::Builder::new().name("kafka-connect".into()).spawn(connect);
        thread.map_err(|error| Failure::later(format!("Kafka client cannot start: {error}")))?;
        done_rx.await.unwrap_or_else(|_| Err(Failure::later("Kafka client cannot start")))
    }

    /// Blocks on the disk.
    fn create(bridge: &Bridge, mode: ProducerMode, password: &str) -> Result<Self, Failure> {
        let unusable = |why: &str| Failure::misconfigured(format!("Kafka client cannot start: {why}"));
        let Target::Kafka { topic, sasl } = &bridge.target else { return Err(unusable("the address is not Kafka's")) };
        if bridge.has_tls {
            // The files must meet the same rules as those of other bridges.
            http_client::trust(&bridge.tls_ca, bridge.tls_own.as_ref()).map_err(|why| unusable(&why))?;
        }
        let mut config = settings(bridge, mode);
        add_security(&mut config, bridge, *sasl, password);
        let events = KafkaCallbacks::default();
        let client = config.create_with_context(events.clone()).map_err(|error| match error {
            KafkaError::ClientCreation(why) => unusable(&escape_for_log(&why)),
            // The text of these errors contains the value, which may be the password.
            KafkaError::ClientConfig(_, _, key, _) => unusable(&format!("`{key}` is invalid")),
            _ => unusable("a setting is invalid"),
        })?;
        Ok(Self { client: Some(client), events, topic: topic.clone() })
    }

    /// Blocks on the network.
    fn find_topic(&self) -> Result<(), Failure> {
        for timeout in METADATA_TIMEOUTS {
            let Some(client) = &self.client else { break };
            if let Ok(metadata) = client.client().fetch_metadata(Some(&self.topic), timeout) {
                *self.events.0.lock() = ConnectionErrors::default();
                return match metadata.topics().first().map(|topic| topic.error().map(Code::from)) {
                    Some(None) => Ok(()),
                    Some(Some(code)) => Err(self.explain(code)),
                    None => Err(self.explain(Code::UnknownTopic)),
                };
            }
            if self.events.0.lock().are_all_down {
                break;
            }
        }
        Err(self.explain(Code::MessageTimedOut))
    }

    async fn send(&self, records: &[&Record], deadline: Instant) -> Vec<Outcome> {
        let mut outcomes = Vec::with_capacity(records.len());
        for report in self.enqueue(records) {
            outcomes.push(match report {
                Ok(report) => {
                    timeout_at(deadline, report).await.ok().and_then(Result::ok).unwrap_or(Err(Code::MessageTimedOut))
                }
                Err(code) => Err(code),
            });
        }
        if outcomes.iter().all(Result::is_ok) {
            *self.events.0.lock() = ConnectionErrors::default();
        }
        outcomes
    }

    fn enqueue(&self, records: &[&Record]) -> Vec<Result<oneshot::Receiver<Outcome>, Code>> {
        // librdkafka ends a request after `linger.ms`, so the slow part comes first.
        let mut json = Vec::new();
        let encode = |record: &&Record| {
            let start = json.len();
            record.write(super::message::BinaryFormat::Base64, &mut json);
            start..json.len()
        };
        let values: Vec<_> = records.iter().map(encode).collect();
        let mut is_full = false;
        let enqueue = |(record, value): (&&Record, Range<usize>)| {
            // A small record must not overtake a large one that did not fit.
            let client = self.client.as_ref().filter(|_| !is_full).ok_or(Code::QueueFull)?;
            let (report_tx, report_rx) = oneshot::channel();
            let record = BaseRecord::with_opaque_to(&self.topic, Box::new(report_tx))
                .key(record.request.key.as_deref().unwrap_or(record.topic.as_bytes()))
                .payload(&json[value])
                .timestamp(record.envelope.at.cast_signed());
            let sent = client.send(record).map_err(|(error, _)| code_of(&error));
            is_full = sent == Err(Code::QueueFull);
            sent.map(|()| report_rx)
        };
        records.iter().zip(values).map(enqueue).collect()
    }

    /// The error after which the producer accepts no more records.
    fn fatal_error(&self) -> Option<(Code, String)> {
        self.client.as_ref()?.client().fatal_error()
    }

    fn explain(&self, code: Code) -> Failure {
        // These codes are only the consequence of another error.
        let cause = match code {
            Code::MessageTimedOut => self.events.0.lock().last_error.clone(),
            Code::Fatal | Code::PurgeQueue | Code::PurgeInflight => self.fatal_error(),
            _ => None,
        };
        if let Some((code, why)) = cause {
            let kind = if failure_kind(code) == Kind::Misconfigured { Kind::Misconfigured } else { Kind::Later(None) };
            return Failure::new(kind, format!("Kafka: {}", escape_for_log(&why.replace(['"', '\''], "`"))));
        }
        let topic = &self.topic;
        let why = match code {
            Code::MessageTimedOut => TIMED_OUT.to_owned(),
            Code::UnknownTopic | Code::UnknownTopicOrPartition => format!("Kafka has no topic `{topic}`: create it"),
            Code::TopicAuthorizationFailed => {
                format!("Kafka denies access to the topic `{topic}`: allow this user to write to it")
            }
            _ => format!("Kafka: {code}"),
        };
        Failure::new(failure_kind(code), why)
    }
}

impl Drop for Producer {
    /// librdkafka waits for its threads, and one of them may be waiting for DNS. All bridges share the calling thread.
    fn drop(&mut self) {
        let Some(client) = self.client.take() else { return };
        let close = move || client.purge(PurgeConfig::default().queue().inflight());
        // If no thread can start, the client is dropped here.
        drop(std::thread::Builder::new().name("kafka-close".into()).spawn(close));
    }
}

fn code_of(error: &KafkaError) -> Code {
    error.rdkafka_error_code().unwrap_or(Code::Fail)
}

fn settings(bridge: &Bridge, mode: ProducerMode) -> ClientConfig {
    let servers: Vec<_> = bridge.addresses.iter().map(|at| format!("{}:{}", at.bracketed_host(), at.port)).collect();
    let millis = |time: Duration| time.as_millis().to_string();
    let silence = (bridge.timeout / 2).clamp(MIN_SILENCE, MAX_SILENCE);
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", servers.join(","))
        .set("client.id", "brokerd")
        .set("acks", "all")
        .set("enable.idempotence", (mode == ProducerMode::Idempotent).to_string())
        // Without idempotence, a second request could overtake one that is retried.
        .set("max.in.flight", if mode == ProducerMode::Idempotent { "5" } else { "1" })
        // The default of librdkafka differs from that of Kafka's Java client.
        .set("partitioner", "murmur2")
        .set("allow.auto.create.topics", "false")
        .set("topic.metadata.refresh.interval.ms", millis(bridge.timeout.min(METADATA_REFRESH)))
        // A deleted topic is reported as such before its records time out.
        .set("topic.metadata.propagation.max.ms", millis(bridge.timeout / 4))
        .set("message.timeout.ms", millis(bridge.timeout))
        .set("socket.connection.setup.timeout.ms", "5000")
        .set("socket.keepalive.enable", "true")
        // librdkafka's first keepalive leaves after two hours. So close an idle connection before a firewall forgets it,
        // and a dead one early enough to repeat its request.
        .set("connections.max.idle.ms", millis(silence))
        .set("socket.timeout.ms", millis(silence))
        .set("reconnect.backoff.max.ms", "2000")
        // The bridge has collected a batch already.
        .set("linger.ms", "1")
        .set("batch.size", MAX_BATCH_BYTES.to_string())
        .set("message.max.bytes", MAX_RECORD_BYTES.to_string())
        .set("queue.buffering.max.kbytes", (MAX_RECORD_BYTES >> 10).to_string())
        .set("receive.message.max.bytes", MAX_RESPONSE_BYTES.to_string())
        // Only these lines tell why librdkafka repeats a request. A working connection causes none.
        .set("debug", "broker")
        .set_log_level(RDKafkaLogLevel::Debug)
        .set("enable.metrics.push", "false");
    config
}

fn add_security(config: &mut ClientConfig, bridge: &Bridge, sasl: Sasl, password: &str) {
    let protocol = match (bridge.username.is_some(), bridge.has_tls) {
        (false, false) => "plaintext",
        (false, true) => "ssl",
        (true, false) => "sasl_plaintext",
        (true, true) => "sasl_ssl",
    };
    config.set("security.protocol", protocol);
    if bridge.has_tls {
        config.set("ssl.ca.location", bridge.tls_ca.to_string_lossy());
        config.set("ssl.endpoint.identification.algorithm", "https");
    }
    if let Some((certificate, key)) = &bridge.tls_own {
        config.set("ssl.certificate.location", certificate.to_string_lossy());
        config.set("ssl.key.location", key.to_string_lossy());
    }
    if let Some(user) = &bridge.username {
        let mechanism = match sasl {
            Sasl::Plain => "PLAIN",
            Sasl::ScramSha256 => "SCRAM-SHA-256",
            Sasl::ScramSha512 => "SCRAM-SHA-512",
        };
        config.set("sasl.mechanism", mechanism).set("sasl.username", user).set("sasl.password", password);
    }
}

/// Receives the callbacks of librdkafka, on the producer's polling thread.
#[derive(Clone, Default)]
struct KafkaCallbacks(Arc<Mutex<ConnectionErrors>>);

/// What has happened to the connections since the last success. librdkafka reconnects by itself, and reports only a timeout.
#[derive(Default)]
struct ConnectionErrors {
    last_error: Option<(Code, String)>,
    are_all_down: bool,
}

/// Reads the server's error from a line such as `ProduceRequest failed: Broker: ERROR: explicit actions Retry`.
fn parse_refusal(line: &str) -> Option<String> {
    let error = line.split_once("ProduceRequest failed: Broker: ")?.1.split(": ").next()?;
    let remedy = if error.contains("in-sync replicas") {
        ": check the replicas and `min.insync.replicas` of the topic"
    } else {
        ""
    };
    Some(format!("{error}{remedy}"))
}

impl ClientContext for KafkaCallbacks {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        if !matches!(level, RDKafkaLogLevel::Debug) {
            tracing::info!(target: "rdkafka", facility, text, "the Kafka client reports");
        } else if let Some(why) = parse_refusal(text) {
            self.0.lock().last_error = Some((Code::Retry, why));
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        let mut connections = self.0.lock();
        match code_of(&error) {
            Code::AllBrokersDown => connections.are_all_down = true,
            code => {
                // The rest is a duration, which would make each attempt look like a new failure.
                let reason = reason.split_once(" (after ").map_or(reason, |(reason, _)| reason);
                connections.last_error = Some((code, reason.to_owned()));
            }
        }
    }
}

impl ProducerContext for KafkaCallbacks {
    type DeliveryOpaque = Box<oneshot::Sender<Outcome>>;

    fn delivery(&self, result: &DeliveryResult<'_>, report: Self::DeliveryOpaque) {
        // The receiver is gone after the deadline.
        let _ = report.send(result.as_ref().map(drop).map_err(|(error, _)| code_of(error)));
    }
}
