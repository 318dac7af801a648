//! Keeps wills replicated while their executor changes. A departing executor copies its wills to the next one, and a
//! replaced executor waits until the next one has them.
//! docs/contributing/decisions/0070-a-departing-node-hands-over-its-wills.md

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::LastWill;
use bytes::Bytes;
use proto::claims::will_request::Question;
use proto::claims::{Entrust, WillHandover, WillRequest};
use proto::peer::Call;
use tokio::time::{Instant, sleep, timeout};

use super::view::View;
use super::wills::{Source, WillCopies};
use super::wire::{PAGE_ITEMS, check_entrust, encode_will, pages};
use super::{Claims, RETRY_DELAYS};

const YES: &[u8] = &[1];
const NO: &[u8] = &[0];
/// A handover ends if one page takes this long.
const PAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// A replaced executor learns of no withdrawals, so it must not keep its wills for long.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// A [`WillHandover`] whose changes are there.
#[derive(Clone, Default)]
struct Handover {
    owner: String,
    changes: Entrust,
    are_due: bool,
    departing: BTreeMap<String, u64>,
}

impl Handover {
    /// The part of each next executor among `nodes`.
    fn split(mut self, nodes: &View) -> BTreeMap<&str, Self> {
        let wills = std::mem::take(&mut self.changes.wills);
        let withdrawn = std::mem::take(&mut self.changes.withdrawn);
        let excluded = if self.are_due { "" } else { &self.owner };
        let mut parts = BTreeMap::new();
        for will in wills {
            if let Some(executor) = nodes.will_sender(excluded, &will.client_id) {
                parts.entry(executor).or_insert_with(|| self.clone()).changes.wills.push(will);
            }
        }
        for owned in withdrawn {
            if let Some(executor) = nodes.will_sender(excluded, &owned.client_id) {
                parts.entry(executor).or_insert_with(|| self.clone()).changes.withdrawn.push(owned);
            }
        }
        parts
    }
}

impl Claims {
    /// Copies the wills that this node holds to their next executors. Later changes follow them. Call this before a stop.
    /// Returns how many wills of failed nodes no other node has taken.
    pub async fn hand_over_wills(&self) -> usize {
        let copies = self.engine.lock().begin_departure();
        let mut missing: usize = copies.iter().map(|copies| copies.wills.len()).sum();
        let mut lost: usize = copies.iter().filter(|copies| copies.are_due).map(|copies| copies.wills.len()).sum();
        let mut failed = Vec::new();
        'handover: for WillCopies { owner, instance, are_due, wills } in copies {
            for page in pages(&wills, LastWill::size).flat_map(|page| page.chunks(PAGE_ITEMS)) {
                let changes = Entrust { wills: page.iter().map(encode_will).collect(), instance, ..Entrust::default() };
                let handover = Handover { owner: owner.to_string(), changes, are_due, departing: BTreeMap::new() };
                match timeout(PAGE_TIMEOUT, self.send_handover(handover, &mut failed)).await {
                    Ok(taken) => {
                        missing -= taken;
                        lost -= if are_due { taken } else { 0 };
                    }
                    Err(_) => break 'handover,
                }
            }
        }
        if missing > 0 {
            tracing::info!(count = missing, "no further node has taken the wills that this node holds for its peers");
        }
        lost
    }

    /// Returns how many wills other nodes have taken. Skips the `failed` nodes, and adds to them.
    async fn send_handover(&self, mut handover: Handover, failed: &mut Vec<String>) -> usize {
        let view = self.engine.lock().view();
        handover.departing.insert(self.node.clone(), self.engine.lock().instance);
        let mut unsent = vec![handover];
        let mut taken = 0;
        while let Some(handover) = unsent.pop() {
            let stays = |name: &String| !handover.departing.contains_key(name) && !failed.contains(name);
            let nodes = View::new(view.names().map(str::to_owned).filter(stays).collect());
            for (executor, part) in handover.split(&nodes) {
                let Handover { owner, changes, are_due, departing } = part.clone();
                let question = Question::Take(WillHandover { owner, changes: Some(changes), are_due, departing });
                if self.ask(executor, question).await.as_deref() == Some(YES) {
                    taken += part.changes.wills.len();
                } else {
                    failed.push(executor.to_owned());
                    unsent.push(part);
                }
            }
        }
        taken
    }

    pub(super) async fn is_connected_to(&self, node: &str, client_id: &Arc<str>) -> bool {
        if node == self.node {
            let Some(sessions) = self.local_sessions() else { return false };
            return sessions.is_connected(client_id).await;
        }
        self.ask(node, Question::IsConnected(client_id.to_string())).await.is_some_and(|answer| answer != NO)
    }

    async fn ask(&self, node: &str, question: Question) -> Option<Bytes> {
        let call = Call::Wills(WillRequest { question: Some(question) });
        self.peers.request(node, call, self.timeout()).await.ok()
    }

    /// Applies the changes that a node has made to its own wills.
    pub(super) async fn on_entrust(&self, owner: &str, changes: Entrust) -> Result<(), String> {
        self.apply_and_relay(Handover { owner: owner.to_owned(), changes, ..Handover::default() }, Source::Owner).await
    }

    async fn apply_and_relay(&self, handover: Handover, source: Source) -> Result<(), String> {
        let relayed = self.engine.lock().is_departing.then(|| handover.clone());
        self.apply_will_changes(&handover.owner, handover.changes, source).await?;
        let Some(handover) = relayed else { return Ok(()) };
        let mut failed = Vec::new();
        let count = handover.changes.wills.len();
        let taken = Box::pin(self.send_handover(handover, &mut failed)).await;
        // This node may have closed its links already. The sender then has to try the next executor itself.
        if source != Source::Owner && (taken < count || !failed.is_empty()) {
            return Err("this node departs too".to_owned());
        }
        Ok(())
    }

    pub(super) async fn on_executor_request(&self, request: WillRequest) -> Option<Bytes> {
        let is_done = match request.question {
            Some(Question::Take(WillHandover { owner, changes, are_due, departing })) => self
                .on_handover(Handover { owner, changes: changes.unwrap_or_default(), are_due, departing })
                .await
                .is_ok(),
            Some(Question::IsInSync(view)) => {
                let engine = self.engine.lock();
                engine.view().hash == view && engine.has_all_announcements()
            }
            Some(Question::IsConnected(client_id)) => self.is_connected_to(&self.node, &client_id.into()).await,
            None => return None,
        };
        Some(Bytes::from_static(if is_done { YES } else { NO }))
    }

    async fn on_handover(&self, handover: Handover) -> Result<(), String> {
        check_entrust(&handover.changes, &self.clock)?;
        let view = self.engine.lock().view();
        // An owner outside the view may also have left, or be about to announce its wills.
        if !handover.are_due && !view.contains(&handover.owner) && !self.peers.is_down(&handover.owner) {
            return Ok(());
        }
        for (node, instance) in handover.departing.iter().filter(|(node, _)| view.contains(node)) {
            self.engine.lock().wills.add_departing(node, *instance);
        }
        self.counters.lock().add(Counter::WillsTakenOver, handover.changes.wills.len() as u64);
        let are_due = handover.are_due || !view.contains(&handover.owner);
        self.apply_and_relay(handover, if are_due { Source::FailedOwner } else { Source::Copy }).await
    }

    /// Drops the wills that other nodes must hold now, once these nodes have them.
    pub(super) async fn sweep_wills(self: Arc<Self>) {
        let view = self.engine.lock().view();
        let executors = self.engine.lock().wills.other_executors(&view, &self.node);
        let until = Instant::now() + REPLACEMENT_TIMEOUT;
        for executor in executors {
            while Instant::now() < until
                && self.ask(executor, Question::IsInSync(view.hash)).await.is_none_or(|it| it == NO)
            {
                sleep(*RETRY_DELAYS.start()).await;
                if self.engine.lock().view() != view {
                    return; // the new view has its own sweep
                }
            }
        }
        let mut engine = self.engine.lock();
        if engine.view() == view {
            engine.sweep_wills();
        }
    }

    /// Returns true once, each time that no node is left to hold this node's wills.
    #[must_use]
    pub fn take_loss_of_last_peer(&self) -> bool {
        self.engine.lock().take_loss_of_last_peer()
    }
}
