//! Turns a batch into the requests of a webhook: one for the batch, or one for each message.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use bridge::{Failure, Kind};
use mqtt::publisher::Publisher;
use rules::Format;
use tokio::task::JoinSet;

use super::http::Http;
use super::message::{Binary, array, lines};
use super::sink::Answer;
use super::{Progress, Record};
use crate::config::{Bridge, BridgeAddress};

pub(super) struct Webhook {
    format: Format,
    /// Each sends one request at a time. Only the first connects before it has one.
    lanes: Vec<Http>,
}

impl Webhook {
    pub(super) async fn connect(bridge: &Bridge, address: &BridgeAddress, path: &str) -> Result<Self, Failure> {
        let (format, first) = (bridge.sink.shape.format, Http::connect(bridge, address, path).await?);
        let others: Vec<Http> =
            (1..bridge.requests).filter(|_| format == Format::Single).map(|_| first.another()).collect();
        Ok(Self { format, lanes: [first].into_iter().chain(others).collect() })
    }

    /// Posts an empty array, because an HTTP server checks path and password only for a request. In the other formats, a
    /// request without a message could have an effect.
    pub(super) async fn greet(&mut self) -> Result<(), Failure> {
        let Some(http) = self.lanes.first_mut().filter(|_| self.format == Format::Array) else { return Ok(()) };
        match http.post(array(&[], Binary::Base64), None, &Progress::default()).await {
            // A server may refuse an empty array, but accept messages.
            Err(Failure { kind: Kind::Refused, .. }) => Ok(()),
            result => result,
        }
    }

    pub(super) async fn put(&mut self, batch: Vec<Record>, progress: &Progress) -> Vec<Answer> {
        let body = match self.format {
            Format::Array => array(&batch, Binary::Base64),
            Format::Lines => lines(&batch),
            Format::Single => return self.put_each(batch, progress).await,
        };
        vec![Answer::about(&batch, self.lanes[0].post(body, None, progress).await)]
    }

    /// A publisher always uses the same lane, so its messages keep their order.
    async fn put_each(&mut self, batch: Vec<Record>, progress: &Progress) -> Vec<Answer> {
        let mut parts: Vec<Vec<Record>> = self.lanes.iter().map(|_| Vec::new()).collect();
        for record in batch {
            let publisher = Publisher::split(record.envelope.message.properties()).0;
            let key = BuildHasherDefault::<DefaultHasher>::new()
                .hash_one(publisher.map_or(&*record.topic, |it| it.client_id));
            parts[(key % self.lanes.len() as u64) as usize].push(record);
        }
        let mut sending = JoinSet::new();
        for (part, mut lane) in parts.into_iter().zip(std::mem::take(&mut self.lanes)) {
            let progress = progress.clone();
            sending.spawn(crate::boxed(async move { (send_in_order(&mut lane, &part, &progress).await, lane) }));
        }
        let (answers, lanes): (Vec<_>, _) = sending.join_all().await.into_iter().unzip();
        self.lanes = lanes;
        let mut answers: Vec<Answer> = answers.into_iter().flatten().collect();
        answers.sort_by_key(|answer| answer.numbers.first().copied());
        answers
    }

    pub(super) fn is_broken(&self) -> bool {
        self.lanes.iter().any(Http::is_broken)
    }
}

/// Stops at a failure, which then applies to the rest as it would to a batch.
async fn send_in_order(lane: &mut Http, records: &[Record], progress: &Progress) -> Vec<Answer> {
    let mut answers = Vec::new();
    for (at, record) in records.iter().enumerate() {
        let mut body = Vec::new();
        record.write(Binary::Base64, &mut body);
        let result = lane.post(body, record.request.path.as_deref(), progress).await;
        let end = if result.is_ok() { at + 1 } else { records.len() };
        answers.push(Answer::about(&records[at..end], result));
        if end == records.len() {
            break;
        }
    }
    answers
}
