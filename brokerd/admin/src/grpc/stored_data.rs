//! This node's answers about stored data: deleted sessions, retained messages, the store.

use std::sync::Arc;

use brokerd_base::retain::{self, Retained};
use brokerd_base::time::NodeClock;
use brokerd_engine::worker::Workers;
use mqtt::topic;
use prost::Message;
use proto::admin as wire;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{ListQuestion, NodeAnswer, PageCursor};
use store::Store;

use super::answer::{refusal, single_page};
use super::export::{Remainders, Tables};
use super::import::Import;
use super::page::{MAX_PAGE_BYTES, PageRequest};

/// Encoded size of a topic, without its text.
const OVERHEAD: usize = 6;

pub struct StoredData {
    pub workers: Workers,
    pub retained: Arc<Retained>,
    pub store: Option<Arc<Store>>,
    pub time: NodeClock,
    pub node: String,
    pub rest: Remainders,
    pub import: Arc<dyn Import>,
}

impl StoredData {
    pub(super) async fn reply(&self, question: Question, tables: Tables<'_>) -> NodeAnswer {
        match question {
            Question::Retainer(_) => single_page(Answer::Retainer(self.retainer())),
            Question::Retained(list) => match parse_request(&list) {
                Ok(wanted) => self.topics(&list, &wanted),
                Err(why) => refusal(why),
            },
            Question::RetainedMessage(topic) => single_page(Answer::RetainedMessage(self.message(&topic))),
            Question::RetainedLevel(level) => self.retained_level(&level),
            Question::WatchTopics(watch) => self.watch_topics(watch).await,
            Question::RetainerClean(list) => match parse_request(&list) {
                Ok(wanted) => self.clean(list.only, wanted).await,
                Err(why) => refusal(why),
            },
            Question::SessionDelete(client_id) => single_page(Answer::Ordered(self.delete(&client_id).await)),
            Question::Subscribe(order) => single_page(Answer::Ordered(self.subscribe(order).await)),
            Question::Unsubscribe(order) => {
                let is_found = self.workers.unsubscribe(&order.client_id, order.topic).await == Some(true);
                single_page(Answer::Ordered(wire::Ordered { is_found, why: String::new() }))
            }
            Question::Export(export) => self.export(export, tables).await,
            _ => refusal("invalid request for stored data"),
        }
    }

    fn retainer(&self) -> wire::Retainer {
        let (counts, limits) = (self.retained.counts(), self.retained.limits());
        wire::Retainer {
            messages: counts.messages as u64,
            bytes: counts.bytes as u64,
            max_messages: limits.max_messages as u64,
            max_bytes: limits.max_bytes as u64,
            refused: counts.refused,
        }
    }

    fn topics(&self, list: &ListQuestion, wanted: &PageRequest) -> NodeAnswer {
        let now = self.time.now();
        let after = wanted.cursor.after.as_deref();
        let retain::Page { messages, mut next } = match &list.only {
            Some(filter) => self.retained.matching(filter, after, wanted.rows, now),
            None => self.retained.all(after, wanted.rows, now),
        };
        let (mut bytes, mut rows) = (0, Vec::new());
        for message in messages {
            bytes += message.topic().len() + OVERHEAD;
            if bytes > MAX_PAGE_BYTES && !rows.is_empty() {
                next = rows.last().cloned();
                break;
            }
            rows.push(message.topic().to_owned());
        }
        let total = if list.total && list.only.is_none() { self.retained.counts().messages as u64 } else { 0 };
        let answer = single_page(Answer::Topics(wire::Topics { rows }));
        NodeAnswer { next: cursor(next), total, ..answer }
    }

    fn message(&self, topic: &str) -> wire::RetainedMessage {
        let Some((message, stamp)) = self.retained.message(topic, self.time.now()) else {
            return wire::RetainedMessage { is_missing: true, ..Default::default() };
        };
        let (payload, qos, at) = (message.payload().to_vec(), message.qos as u32, stamp.hlc / 1000);
        wire::RetainedMessage { is_missing: false, payload, qos, at }
    }

    async fn clean(&self, filter: Option<String>, wanted: PageRequest) -> NodeAnswer {
        let cleaned = match self.workers.clean_retained(filter, wanted.cursor.after, wanted.rows).await {
            Ok(cleaned) => cleaned,
            Err(error) => {
                let error = format!("removed messages return when the node restarts: {error}");
                return single_page(Answer::Cleaned(wire::Cleaned { messages: 0, error }));
            }
        };
        let answer = wire::Cleaned { messages: cleaned.messages as u64, error: String::new() };
        NodeAnswer { next: cursor(cleaned.next), ..single_page(Answer::Cleaned(answer)) }
    }

    async fn subscribe(&self, order: wire::SubscribeOrder) -> wire::Ordered {
        let qos = u8::try_from(order.qos).unwrap_or(u8::MAX);
        let done = self.workers.subscribe(&order.client_id, order.topic, qos).await;
        let why = done.and_then(Result::err).unwrap_or_default();
        wire::Ordered { is_found: done.is_some(), why: why.into() }
    }

    async fn delete(&self, client_id: &str) -> wire::Ordered {
        let is_found = self.workers.delete_session(client_id).await;
        let forgotten = match &self.store {
            Some(store) if is_found => {
                self.workers.hand_changes_over().await;
                store.flush().await
            }
            _ => Ok(()),
        };
        let why = forgotten.err().map(|error| format!("it was ended, but returns when the node restarts: {error}"));
        wire::Ordered { is_found, why: why.unwrap_or_default() }
    }
}

fn parse_request(list: &ListQuestion) -> Result<PageRequest, &'static str> {
    if list.only.as_deref().is_some_and(|filter| !topic::valid_filter(filter)) {
        return Err("not a valid topic filter");
    }
    PageRequest::parse(list).ok_or("invalid cursor for this node")
}

fn cursor(after: Option<String>) -> Vec<u8> {
    let cursor = after.map(|after| PageCursor { after: Some(after), ..PageCursor::default() });
    cursor.map(|cursor| cursor.encode_to_vec()).unwrap_or_default()
}
