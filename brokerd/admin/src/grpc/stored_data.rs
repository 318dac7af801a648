//! This node's answers about stored data: deleted sessions, retained messages, the store.

use std::sync::Arc;

use brokerd_base::retain::{self, Retained};
use brokerd_base::time::NodeClock;
use brokerd_engine::worker::Workers;
use mqtt::topic;
use proto::admin as wire;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{ListQuestion, NodeAnswer};
use store::Store;

use super::answer::{command_result, refusal, single_page};
use super::export::{ExportTables, UnsentTails};
use super::import::Import;
use super::page::{INVALID_CURSOR, PageRequest, cursor_after, fitting_topics};

pub struct StoredData {
    pub workers: Workers,
    pub retained: Arc<Retained>,
    pub store: Option<Arc<Store>>,
    pub time: NodeClock,
    pub node: String,
    pub rest: UnsentTails,
    pub import: Arc<dyn Import>,
}

impl StoredData {
    pub(super) async fn reply(&self, question: Question, tables: ExportTables) -> NodeAnswer {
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
                Ok(wanted) => self.remove_retained(list.only, wanted).await,
                Err(why) => refusal(why),
            },
            Question::Disconnect(client_id) => self.disconnect(&client_id).await,
            Question::KickIfEmpty(client_id) => self.kick_if_empty(&client_id).await,
            Question::SessionDelete(client_id) => self.delete_session(&client_id).await,
            Question::SessionDeleteIfEmpty(client_id) => self.delete_session_if_empty(&client_id).await,
            Question::Subscribe(order) => self.subscribe(order).await,
            Question::Unsubscribe(order) => self.unsubscribe(order).await,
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
        let rows = fitting_topics(messages.iter().map(|message| message.topic()));
        if rows.len() < messages.len() {
            next = rows.last().cloned();
        }
        let total = if list.total && list.only.is_none() { self.retained.counts().messages as u64 } else { 0 };
        NodeAnswer { next: cursor_after(next), total, ..single_page(Answer::Topics(wire::Topics { rows })) }
    }

    fn message(&self, topic: &str) -> wire::RetainedMessage {
        let Some((message, stamp)) = self.retained.message(topic, self.time.now()) else {
            return wire::RetainedMessage { is_missing: true, ..Default::default() };
        };
        let (payload, qos, at) = (message.payload().to_vec(), message.qos as u32, stamp.hlc / 1000);
        wire::RetainedMessage { is_missing: false, payload, qos, at }
    }

    async fn remove_retained(&self, filter: Option<String>, wanted: PageRequest) -> NodeAnswer {
        let cleaned = match self.workers.clean_retained(filter, wanted.cursor.after, wanted.rows).await {
            Ok(cleaned) => cleaned,
            Err(error) => {
                let error = format!("removed messages return when the node restarts: {error}");
                return single_page(Answer::Cleaned(wire::Cleaned { messages: 0, error }));
            }
        };
        let answer = wire::Cleaned { messages: cleaned.messages as u64, error: String::new() };
        NodeAnswer { next: cursor_after(cleaned.next), ..single_page(Answer::Cleaned(answer)) }
    }

    async fn subscribe(&self, order: wire::SubscribeOrder) -> NodeAnswer {
        let qos = u8::try_from(order.qos).unwrap_or(u8::MAX);
        match self.workers.subscribe(&order.client_id, order.topic, qos).await {
            Some(result) => command_result(true, result.err()),
            None => self.unchanged_session(&order.client_id).await,
        }
    }

    async fn unsubscribe(&self, order: wire::SubscribeOrder) -> NodeAnswer {
        match self.workers.unsubscribe(&order.client_id, order.topic).await {
            Some(is_found) => command_result(is_found, None::<&str>),
            None => self.unchanged_session(&order.client_id).await,
        }
    }

    /// A moving session counts as not found, because its other node may make the change.
    async fn unchanged_session(&self, client_id: &str) -> NodeAnswer {
        let is_moving = self.workers.has_client(client_id).await;
        command_result(false, is_moving.then_some("the session is moving to another node: try again"))
    }
}

fn parse_request(list: &ListQuestion) -> Result<PageRequest, &'static str> {
    if list.only.as_deref().is_some_and(|filter| !topic::valid_filter(filter)) {
        return Err("not a valid topic filter");
    }
    PageRequest::parse(list).ok_or(INVALID_CURSOR)
}
