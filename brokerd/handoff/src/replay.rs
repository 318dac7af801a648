//! Replays the messages that a failure has left in doubt. Each member delivers them to its plain subscribers, and
//! reports which shared groups have received them. The other groups get them through an outbox.

use std::collections::BTreeSet;
use std::sync::Arc;

use brokerd_base::registry::{Audience, Replayed, group_hash, is_sent_once};
use mqtt::MessageId;
use proto::peer::Call;
use store::Groups;

use super::in_doubt::InDoubt;
use super::node::Handoff;
use super::view::View;
use super::wire;
use proto::peer::Replay;
use proto::peer::replay::Message;

/// The limits of a request. A larger message gets its own request.
const PAGE_MESSAGES: usize = 1024;
const PAGE_BYTES: usize = 256 << 10;
/// A larger request may never reach a member with a slow link. Its repeats would stall the round.
const MAX_REPEATED_BYTES: usize = (8 << 20) - (64 << 10);

const AUDIENCES: [Audience; 4] = [Audience::Nobody, Audience::Recovered, Audience::Everybody, Audience::Newcomers];

/// Moves each message in front of the later ones from its worker, and keeps the order otherwise. The queues to two failed
/// nodes begin at different messages, and the sessions of both nodes get both queues.
pub(super) fn restore_order<T>(messages: &mut Vec<T>, id: impl Fn(&T) -> MessageId) {
    let mut placed: Vec<_> = messages.drain(..).enumerate().map(|(place, one)| (place, id(&one), one)).collect();
    placed.sort_by_key(|(_, id, _)| (id.origin, id.worker, id.sequence));
    let mut moved = 0;
    for later in (1..placed.len()).rev() {
        let (later_place, later_id, _) = placed[later];
        let (place, id, _) = &mut placed[later - 1];
        // The identities of wills, events and delayed messages have no order.
        if (id.origin, id.worker) == (later_id.origin, later_id.worker) && !is_sent_once(*id) {
            moved += usize::from(later_place < *place);
            *place = later_place.min(*place);
        }
    }
    if moved > 0 {
        tracing::debug!(moved, "restored the order of replayed messages");
    }
    placed.sort_by_key(|(place, ..)| *place);
    messages.extend(placed.into_iter().map(|(.., one)| one));
}

/// The first messages that fit into one request.
pub(super) fn first_page(messages: &[InDoubt]) -> &[InDoubt] {
    let mut bytes = 0;
    let fits = |one: &&InDoubt| {
        let is_first = bytes == 0;
        bytes += one.replayed.message.heap_size();
        is_first || bytes <= PAGE_BYTES
    };
    &messages[..messages.iter().take(PAGE_MESSAGES).take_while(fits).count()]
}

impl Handoff {
    pub(super) async fn replay(self: &Arc<Self>, view: &View) -> Option<()> {
        let mut first = {
            let in_doubt = &mut self.state.lock().round.in_doubt;
            restore_order(in_doubt, |one| one.replayed.message.id);
            in_doubt.sort_by_key(|one| !one.is_held(view));
            in_doubt.partition_point(|one| one.is_held(view))
        };
        loop {
            let page = first_page(self.state.lock().round.in_doubt.get(first..)?).to_vec();
            if page.is_empty() {
                return Some(());
            }
            if !self.replay_page(view, &page).await? {
                let in_doubt = &mut self.state.lock().round.in_doubt;
                in_doubt.iter_mut().skip(first).take(page.len()).for_each(|one| one.has_failed = true);
            }
            first += page.len();
        }
    }

    /// Returns whether all members could store the messages.
    pub(super) async fn replay_page(self: &Arc<Self>, view: &View, page: &[InDoubt]) -> Option<bool> {
        let now = self.parts.time.now();
        let encode = |InDoubt { replayed, .. }: &InDoubt| {
            let mut message = Vec::new();
            store::encode_message(&replayed.message, &mut message);
            let expires_in = replayed.message.expires_at.map(|at| at.since(now));
            let Replayed { publisher, retained_at, audience, .. } = *replayed;
            Message { message: message.into(), expires_in, publisher, retained_at, audience: audience as u32 }
        };
        let messages = page.iter().map(encode).collect();
        let request = Call::Replay(Replay { round: view.round, messages });
        let may_repeat = request.encoded_len() <= MAX_REPEATED_BYTES || view.members.len() == 1;
        // The held queues can be long, and only the importer has sessions for them.
        let failed = view.simple_failover_store().filter(|_| page.iter().all(InDoubt::is_only_for_recovered));
        let importer = failed.and_then(|store| store.importer.as_deref());
        let is_asked = |name: &str| importer.is_none_or(|importer| importer == name);
        let (answers, mut is_stored) = self.ask_members(view, is_asked, request).await;
        if !is_stored && may_repeat {
            return None;
        }
        self.progress.advance();
        let mut served = BTreeSet::new();
        for answer in answers {
            let answer: wire::ReplayResponse = prost::Message::decode(answer).ok()?;
            is_stored &= !answer.has_failed;
            served.extend(answer.indexes.into_iter().zip(answer.groups));
        }
        let host = &self.parts.host;
        let matching = host.groups(page.iter().map(|one| one.replayed.message.clone()).collect()).await;
        let mut unserved = Vec::new();
        for ((place, one), mut groups) in (0..).zip(page).zip(matching) {
            match &one.groups {
                _ if one.awaits_store(view) => groups.clear(),
                Groups::Only(only) => groups.clone_from(only),
                Groups::AllBut(others) => groups.retain(|group| !others.contains(group)),
            }
            groups.retain(|group| !served.contains(&(place, group_hash(group))));
            unserved
                .extend(groups.into_iter().map(|group| (one.replayed.message.clone(), group, one.replayed.publisher)));
        }
        if !unserved.is_empty() {
            host.pass_to_groups(unserved).await;
            is_stored &= host.commit().await;
        }
        Some(is_stored)
    }

    pub(super) async fn on_replay(&self, Replay { round, messages }: Replay) -> Option<wire::ReplayResponse> {
        let receipts: Vec<Arc<store::Receipts>> = {
            let state = self.state.lock();
            state.saved.view.as_ref().filter(|view| view.round == round && !view.is_settled())?;
            state.round.loaded.values().chain(&state.round.old_receipts).cloned().collect()
        };
        let now = self.parts.time.now();
        let decode = |sent: Message| {
            let mut message =
                store::decode_message(&sent.message).ok().filter(|message| mqtt::topic::valid_name(message.topic()))?;
            message.expires_at = sent.expires_in.map(|millis| now.after_millis(millis));
            let audience = *AUDIENCES.get(sent.audience as usize)?;
            let is_valid = mqtt::codec::check_forwardable(message.properties());
            let Message { publisher, retained_at, .. } = sent;
            is_valid.then(|| Replayed { message: Arc::new(message), publisher, retained_at, audience })
        };
        let messages: Arc<[Replayed]> = messages.into_iter().map(decode).collect::<Option<_>>()?;
        for one in messages.iter().filter(|one| one.retained_at != 0) {
            self.parts.network.retain(&one.message, one.retained_at);
        }
        let mut served = self.parts.host.replay(messages.clone()).await;
        for (place, one) in messages.iter().enumerate() {
            let groups = receipts.iter().flat_map(|receipts| receipts.groups(one.message.id));
            served.extend(groups.map(|group| (place, group)));
        }
        let (indexes, groups) = served.into_iter().map(|(place, group)| (place as u64, group)).unzip();
        let has_failed = !self.parts.host.commit().await;
        self.unless_stopping(Some(wire::ReplayResponse { indexes, groups, has_failed }))
    }
}

#[cfg(test)]
mod tests {
    use brokerd_base::registry::delayed_id;

    use super::*;

    fn id(worker: u16, sequence: u64) -> MessageId {
        MessageId { origin: 1, worker, sequence }
    }

    fn ordered(ids: &[MessageId]) -> Vec<MessageId> {
        let mut ids = ids.to_vec();
        restore_order(&mut ids, |id| *id);
        ids
    }

    #[test]
    fn one_queue_keeps_its_order() {
        let queue = [id(1, 7), delayed_id("n1", 9), id(0, 2), id(1, 8), delayed_id("n1", 3), id(0, 3)];
        assert_eq!(ordered(&queue), queue);
    }

    #[test]
    fn earlier_messages_of_a_second_queue_come_first() {
        let queues = [id(0, 3), id(1, 1), id(0, 1), id(0, 2), id(0, 3), id(1, 1)];
        assert_eq!(ordered(&queues), [id(0, 1), id(0, 2), id(0, 3), id(1, 1), id(0, 3), id(1, 1)]);
    }
}
