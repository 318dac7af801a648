//! The servers that take batches. PostgreSQL gets a JSON array, and Kafka gets a record for each message.

use bridge::Failure;
use brokerd_config::{Bridge, BridgeAddress, Target};
use brokerd_engine::worker::Workers;

#[cfg(feature = "kafka")]
use super::kafka::Kafka;
#[cfg(feature = "postgres")]
use super::postgres::Postgres;
use super::webhook::Webhook;
use super::{Progress, Record};

/// The target's result for a group of messages.
pub(crate) struct SinkResponse {
    pub(crate) numbers: Vec<u64>,
    pub(crate) result: Result<(), Failure>,
}

impl SinkResponse {
    pub(super) fn for_records(records: &[Record], result: Result<(), Failure>) -> Self {
        Self { numbers: records.iter().map(|record| record.number).collect(), result }
    }
}

#[allow(private_interfaces, reason = "only this module looks into the variants")]
pub(crate) enum Sink {
    Http(Webhook),
    /// The event rules of this broker.
    Rules(Workers),
    #[cfg(feature = "kafka")]
    Kafka(Box<Kafka>),
    #[cfg(feature = "postgres")]
    Postgres(Box<Postgres>),
}

impl Sink {
    /// Connects and logs in, but sends no message.
    pub(crate) async fn connect(bridge: &Bridge, address: &BridgeAddress) -> Result<Self, Failure> {
        Ok(match &address.target {
            Target::Http { path } => Self::Http(Box::pin(Webhook::connect(bridge, address, path)).await?),
            #[cfg(feature = "kafka")]
            Target::Kafka { .. } => Self::Kafka(Box::new(Box::pin(Kafka::connect(bridge)).await?)),
            #[cfg(feature = "postgres")]
            Target::Postgres { database, statement } => {
                Self::Postgres(Box::new(Box::pin(Postgres::connect(bridge, address, database, statement)).await?))
            }
            other => {
                return Err(Failure::misconfigured(missing_feature(other).unwrap_or("this is another MQTT broker")));
            }
        })
    }

    /// Checks what [`Self::connect`] cannot.
    pub(crate) async fn probe(&mut self) -> Result<(), Failure> {
        if let Self::Http(webhook) = self { webhook.probe().await } else { Ok(()) }
    }

    /// Each record is in one answer. Drop the sink too if you drop this future.
    pub(crate) async fn send_batch(&mut self, batch: Vec<Record>, progress: &Progress) -> Vec<SinkResponse> {
        match self {
            Self::Http(webhook) => webhook.send_batch(batch, progress).await,
            Self::Rules(workers) => {
                let events: Vec<_> = batch.iter().map(|it| (it.envelope.id, &it.envelope.message)).collect();
                let (done, refusal) = workers.run_rules_for_events(&events).await;
                let later =
                    |reason: mqtt::ReasonCode| Failure::later(format!("an output is refused: {}", reason.text()));
                let rest = refusal.map(|reason| SinkResponse::for_records(&batch[done..], Err(later(reason))));
                (done > 0).then(|| SinkResponse::for_records(&batch[..done], Ok(()))).into_iter().chain(rest).collect()
            }
            #[cfg(feature = "kafka")]
            Self::Kafka(kafka) => kafka.send_batch(&batch).await,
            #[cfg(feature = "postgres")]
            Self::Postgres(postgres) => {
                vec![SinkResponse::for_records(&batch, postgres.insert(&batch, progress).await)]
            }
        }
    }

    /// Whether the next batch needs a new [`Sink::connect`].
    pub(crate) fn is_broken(&self) -> bool {
        match self {
            Self::Http(webhook) => webhook.is_broken(),
            Self::Rules(_) => false,
            #[cfg(feature = "kafka")]
            Self::Kafka(_) => false,
            #[cfg(feature = "postgres")]
            Self::Postgres(postgres) => postgres.is_broken(),
        }
    }
}

/// Why this build does not support such a bridge.
pub(super) const fn missing_feature(target: &Target) -> Option<&'static str> {
    match target {
        Target::Kafka { .. } if cfg!(not(feature = "kafka")) => {
            Some("this brokerd was built without kafka: install a package, or build it with `--features kafka`")
        }
        Target::Postgres { .. } if cfg!(not(feature = "postgres")) => Some("this brokerd was built without postgres"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only has to compile.
    #[expect(dead_code)]
    fn futures_are_send(bridge: &Bridge, address: &BridgeAddress, sink: &mut Sink) {
        fn is_send(_: impl Send) {}
        is_send(Sink::connect(bridge, address));
        is_send(sink.probe());
        is_send(sink.send_batch(Vec::new(), &Progress::default()));
    }
}
