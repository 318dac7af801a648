//! The servers that take batches. Webhooks and PostgreSQL get a JSON array, and Kafka gets a record for each message.

use bridge::{Failure, Kind};

use super::http::Http;
#[cfg(feature = "kafka")]
use super::kafka::Kafka;
use super::message::{Binary, array};
#[cfg(feature = "postgres")]
use super::postgres::Postgres;
use super::{Progress, Record};
use crate::config::{Bridge, BridgeAddress, Target};

#[allow(private_interfaces, reason = "only this module looks into the variants")]
pub(in crate::bridges) enum Sink {
    Http(Box<Http>),
    #[cfg(feature = "kafka")]
    Kafka(Box<Kafka>),
    #[cfg(feature = "postgres")]
    Postgres(Box<Postgres>),
}

impl Sink {
    /// Connects and logs in, but sends no message.
    pub(in crate::bridges) async fn connect(bridge: &Bridge, address: &BridgeAddress) -> Result<Self, Failure> {
        Ok(match &address.target {
            Target::Http { path } => Self::Http(Box::new(Box::pin(Http::connect(bridge, address, path)).await?)),
            #[cfg(feature = "kafka")]
            Target::Kafka { .. } => Self::Kafka(Box::new(Box::pin(Kafka::connect(bridge)).await?)),
            #[cfg(feature = "postgres")]
            Target::Postgres { database, statement } => {
                Self::Postgres(Box::new(Box::pin(Postgres::connect(bridge, address, database, statement)).await?))
            }
            other => return Err(Failure::misconfigured(missing(other).unwrap_or("this is another MQTT broker"))),
        })
    }

    /// Sends an empty batch to a webhook, because an HTTP server checks path and password only for a request.
    pub(in crate::bridges) async fn greet(&mut self) -> Result<(), Failure> {
        match self {
            Self::Http(http) => match http.post(array(&[], Binary::Base64), &Progress::default()).await {
                // A server may refuse an empty array, but accept messages.
                Err(Failure { kind: Kind::Refused, .. }) => Ok(()),
                result => result,
            },
            #[cfg(feature = "kafka")]
            Self::Kafka(_) => Ok(()),
            #[cfg(feature = "postgres")]
            Self::Postgres(_) => Ok(()),
        }
    }

    /// Returns one result for the whole batch, or one for each record. Drop the sink too if you drop this future.
    pub(in crate::bridges) async fn put(&mut self, batch: &[Record], progress: &Progress) -> Vec<Result<(), Failure>> {
        match self {
            Self::Http(http) => vec![http.post(array(batch, Binary::Base64), progress).await],
            #[cfg(feature = "kafka")]
            Self::Kafka(kafka) => kafka.put(batch).await,
            #[cfg(feature = "postgres")]
            Self::Postgres(postgres) => vec![postgres.insert(batch, progress).await],
        }
    }

    /// Whether the next batch needs a new [`Sink::connect`].
    pub(in crate::bridges) fn is_broken(&self) -> bool {
        match self {
            Self::Http(http) => http.is_broken(),
            #[cfg(feature = "kafka")]
            Self::Kafka(_) => false,
            #[cfg(feature = "postgres")]
            Self::Postgres(postgres) => postgres.is_broken(),
        }
    }
}

/// Why this program cannot serve such a bridge.
pub(super) const fn missing(target: &Target) -> Option<&'static str> {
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
        is_send(sink.greet());
        is_send(sink.put(&[], &Progress::default()));
    }
}
