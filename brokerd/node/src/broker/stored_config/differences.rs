//! The alarm about nodes whose local configurations differ in a key that should be equal.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use brokerd_admin::grpc::{Asker, Reloading};
use brokerd_base::alarms::{AlarmCause, Board, Description};
use brokerd_config::stored::differing_keys;
use brokerd_config::{Running, Setting};
use parking_lot::Mutex;
use proto::admin::ask_part::Part;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{AskRequest, NodeAnswer, NodeQuestion, Nothing};
use tokio::time::Instant;

use super::StoredConfig;
use super::peers::Request;

const POLL_INTERVAL: Duration = Duration::from_secs(10);
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// Further keys are only counted.
const MAX_KEYS: usize = 6;

/// The digest of the last local configuration, which may have thousands of keys.
#[derive(Default)]
pub(super) struct DigestCache(Mutex<Option<(Arc<Running>, Vec<u8>)>>);

impl DigestCache {
    pub(super) async fn of(&self, local: Arc<Running>) -> Vec<u8> {
        if let Some((_, sum)) = self.0.lock().as_ref().filter(|(known, _)| Arc::ptr_eq(known, &local)) {
            return sum.clone();
        }
        let running = local.clone();
        let compute = move || digest(&SHA256, running.shared_values().as_bytes()).as_ref().to_vec();
        let sum = brokerd_base::blocking(compute).await.unwrap_or_default();
        *self.0.lock() = Some((local, sum.clone()));
        sum
    }
}

impl StoredConfig {
    /// Runs until it is dropped.
    pub(super) async fn watch_differences(self: &Arc<Self>, asker: &Asker, alarms: &Board) {
        let mut last: Vec<(String, AlarmCause)> = Vec::new();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.reloader.stored().has_conflicts() {
                self.reloader.stored().report(); // they end after a time
            }
            if self.cluster.is_none() {
                continue;
            }
            let mut digests = self.ask_all::<Vec<u8>>(&Request::Digest, FETCH_TIMEOUT).await;
            let own = digests.remove(&self.node);
            let mut found = Vec::new();
            for (node, sum) in digests.into_iter().filter(|(_, sum)| Some(sum) != own.as_ref()) {
                let alarm = match sum {
                    Ok(_) if let Some(theirs) = settings_of(asker, &node).await => {
                        keys_alarm(&node, &differing_keys(&self.reloader.settings(), &theirs))
                    }
                    // A late answer must not end an alarm.
                    _ => last.iter().find(|(other, _)| *other == node).map(|(_, alarm)| alarm.clone()),
                };
                found.extend(alarm.map(|alarm| (node, alarm)));
            }
            alarms.report("local configuration", found.iter().map(|(_, it)| it.clone()).collect(), Instant::now());
            last = found;
        }
    }
}

pub(in crate::broker) async fn settings_of(asker: &Asker, node: &str) -> Option<Vec<Setting>> {
    let question = Some(NodeQuestion { question: Some(Question::Settings(Nothing {})) });
    let mut parts = asker.ask(AskRequest { question, node: node.to_owned(), ..AskRequest::default() }).ok()?;
    let Some(Part::Answer(NodeAnswer { answer: Some(Answer::Settings(settings)), .. })) =
        parts.recv().await?.ok()?.part
    else {
        return None;
    };
    Some(settings.rows.into_iter().map(|row| Setting { key: row.key, value: row.value, source: row.source }).collect())
}

fn keys_alarm(node: &str, keys: &[String]) -> Option<AlarmCause> {
    let (named, others) = keys.split_at(keys.len().min(MAX_KEYS));
    let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    let what = Description::new(
        format!("{node} has other values than this node for {}{more}", named.join(", ")),
        "What happens to a client or a message depends on its node. Give all nodes the same values and reload, or \
         remove the keys from the files and store them with `brokerctl conf set`.",
    );
    (!keys.is_empty()).then(|| AlarmCause::warning("config_differs", node, what, "brokerctl conf diff"))
}
