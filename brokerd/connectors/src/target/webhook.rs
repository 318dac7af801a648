//! Turns a batch into the requests of a webhook: one for the batch, or one for each message.

use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use bridge::{Failure, Kind};
use brokerd_config::{Bridge, BridgeAddress};
use rules::Format;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::http::Http;
use super::message::{BinaryFormat, client_of, json_array, json_lines};
use super::sink::SinkResponse;
use super::{Progress, Record};

/// How long a server may refuse every device before the next address is tried.
const FAILOVER_DELAY: Duration = Duration::from_secs(2);
/// How many publishers a lane may postpone in one batch. If more must wait, the whole server is busy.
const MAX_POSTPONED_PUBLISHERS: usize = 2;

pub(super) struct Webhook {
    format: Format,
    /// Parallel connections, each with one request at a time. Only the first connects before it has a request.
    lanes: Vec<Http>,
    has_other_addresses: bool,
    /// Since when no message has been accepted.
    failing_since: Option<Instant>,
}

impl Webhook {
    pub(super) async fn connect(bridge: &Bridge, address: &BridgeAddress, path: &str) -> Result<Self, Failure> {
        let (format, first) = (bridge.sink.shape.format, Http::connect(bridge, address, path).await?);
        let others: Vec<Http> =
            (1..bridge.requests).filter(|_| format == Format::Single).map(|_| first.clone_unconnected()).collect();
        let lanes = [first].into_iter().chain(others).collect();
        Ok(Self { format, lanes, has_other_addresses: bridge.addresses.len() > 1, failing_since: None })
    }

    /// Posts an empty array, because an HTTP server checks path and password only for a request. In the other formats, a
    /// request without a message could have an effect.
    pub(super) async fn probe(&mut self) -> Result<(), Failure> {
        let Some(http) = self.lanes.first_mut().filter(|_| self.format == Format::Array) else { return Ok(()) };
        match http.post(json_array(&[], BinaryFormat::Base64), None, &Progress::default()).await {
            // A server may refuse an empty array, but accept messages.
            Err(Failure { kind: Kind::Refused, .. }) => Ok(()),
            result => result,
        }
    }

    pub(super) async fn send_batch(&mut self, batch: Vec<Record>, progress: &Progress) -> Vec<SinkResponse> {
        let body = match self.format {
            Format::Array => json_array(&batch, BinaryFormat::Base64),
            Format::Lines => json_lines(&batch),
            Format::Single => return self.send_each(batch, progress).await,
        };
        let mut result = self.lanes[0].post(body, None, progress).await;
        // If the server takes an empty array, the path is right.
        let may_be_right = self.format == Format::Array || self.should_keep_address();
        if may_be_right && self.lanes[0].may_be_unknown_device() && self.probe().await.is_ok() {
            result = result.map_err(as_refusal);
        }
        self.record_result(result.is_err());
        vec![SinkResponse::for_records(&batch, result)]
    }

    fn should_keep_address(&self) -> bool {
        !self.has_other_addresses || self.failing_since.is_none_or(|it| it.elapsed() < FAILOVER_DELAY)
    }

    fn record_result(&mut self, is_failing: bool) {
        self.failing_since = is_failing.then(|| self.failing_since.unwrap_or_else(Instant::now));
    }

    /// A publisher always uses the same lane, so its messages keep their order.
    async fn send_each(&mut self, batch: Vec<Record>, progress: &Progress) -> Vec<SinkResponse> {
        let mut parts: Vec<Vec<Record>> = self.lanes.iter().map(|_| Vec::new()).collect();
        for record in batch {
            let key = BuildHasherDefault::<DefaultHasher>::new().hash_one(publisher(&record));
            parts[(key % self.lanes.len() as u64) as usize].push(record);
        }
        let trusts_address = self.should_keep_address();
        let mut sending = JoinSet::new();
        for (part, mut lane) in parts.into_iter().zip(std::mem::take(&mut self.lanes)) {
            let progress = progress.clone();
            sending.spawn(brokerd_base::boxed(async move {
                (send_in_order(&mut lane, part, trusts_address, &progress).await, lane)
            }));
        }
        let (answers, lanes): (Vec<_>, _) = sending.join_all().await.into_iter().unzip();
        self.lanes = lanes;
        let mut answers: Vec<SinkResponse> = answers.into_iter().flatten().collect();
        answers.sort_by_key(|answer| answer.numbers.first().copied());
        self.record_result(answers.iter().all(|answer| answer.result.is_err()));
        answers
    }

    pub(super) fn is_broken(&self) -> bool {
        self.lanes.iter().any(Http::is_broken)
    }
}

fn publisher(record: &Record) -> &str {
    client_of(&record.envelope.message).map_or(&record.topic, |it| it.client_id)
}

/// Safe even with a wrong configuration: the bridge rejects no message while the server accepts none.
fn as_refusal(failure: Failure) -> Failure {
    Failure { kind: Kind::Refused, ..failure }
}

/// Stops at a failure, which then applies to the remaining records, as in a batch. The bridge tries no other message
/// after "try later", so this function still sends the records of other publishers with other paths, and those of other
/// tenants.
async fn send_in_order(
    lane: &mut Http,
    records: Vec<Record>,
    trusts_address: bool,
    progress: &Progress,
) -> Vec<SinkResponse> {
    let (mut answers, mut records, mut postponed) = (Vec::new(), VecDeque::from(records), 0);
    while let Some(record) = records.pop_front() {
        let mut body = Vec::new();
        record.write(BinaryFormat::Base64, &mut body);
        let mut result = lane.post(body, record.request.path.as_deref(), progress).await;
        if trusts_address && lane.may_be_unknown_device() {
            result = result.map_err(as_refusal);
        }
        let mut numbers = vec![record.number];
        if let Err(failure) = &result {
            let tenant = record.envelope.message.tenant().to_owned();
            postponed += usize::from(tenant.is_empty());
            let goes_on =
                matches!(failure.kind, Kind::Later(_)) && lane.has_response() && postponed <= MAX_POSTPONED_PUBLISHERS;
            let mut waiting = vec![record];
            for later in std::mem::take(&mut records) {
                let follows = |it: &Record| {
                    publisher(it) == publisher(&later)
                        || it.topic == later.topic
                        || it.request.path == later.request.path
                };
                let must_wait = match &*tenant {
                    "" => waiting.iter().any(follows),
                    tenant => tenant == later.envelope.message.tenant(),
                };
                if goes_on && !must_wait {
                    records.push_back(later);
                } else {
                    numbers.push(later.number);
                    waiting.push(later);
                }
            }
        }
        answers.push(SinkResponse { numbers, result });
    }
    answers
}
