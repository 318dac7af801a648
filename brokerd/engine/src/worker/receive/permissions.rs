//! Holds a PUBLISH or SUBSCRIBE back until external sources have answered about its topics.

use brokerd_access::auth::{Action, Known, Verdict};
use mqtt::packet::{Packet, Publish};

use crate::worker::shard::Shard;
use crate::worker::shard::rewrite::Who;

impl Shard {
    /// Returns false if the packet must stay unread. It is then decoded again, after the answers.
    #[inline(never)]
    pub(crate) fn is_decided(&mut self, slot: u32, packet: &Packet<'_>) -> bool {
        let Some(entry) = self.sessions.at(slot) else { return true };
        match packet {
            _ if entry.conn.as_ref().is_some_and(|conn| conn.is_asking) => false,
            Packet::Publish(_) if self.permissions.undecided.has(entry.session.client_id(), false) => {
                wait_for_predecessor(self, slot);
                false
            }
            Packet::Publish(publish) => self.is_publish_decided(slot, publish),
            Packet::Subscribe(subscribe) => {
                let (shared, client_id) = (self.shared.clone(), entry.session.client_id().clone());
                let username = entry.username().map(str::to_owned);
                let who = Who { client_id: &client_id, username: username.as_deref() };
                let rewritten = |filter: &str| shared.rewrite.filter(filter, who).unwrap_or_else(|| filter.to_owned());
                let mut filters = subscribe.filters().map(|one| (rewritten(one.filter), one.options.qos));
                self.know_filters(slot, &mut filters, Self::read_on)
            }
            _ => true,
        }
    }

    fn is_publish_decided(&mut self, slot: u32, publish: &Publish<'_>) -> bool {
        self.permissions.publication = Verdict::Deny;
        let Some(entry) = self.sessions.at(slot) else { return true };
        // The topic must be the one that the session will see: see `Shard::packet`.
        let who = || Who { client_id: entry.session.client_id(), username: entry.username() };
        let rewritten =
            if self.shared.rewrite.is_empty() { None } else { self.shared.rewrite.name(publish.topic, who()) };
        let topic = match rewritten.as_deref().unwrap_or(publish.topic) {
            "" => publish.topic_alias.and_then(|alias| entry.session.connection()?.topic_of_alias(alias)),
            topic => Some(topic),
        };
        let Some(topic) = topic else { return true }; // the session closes the connection
        let check = entry.check(Action::Publish(topic), publish.qos, publish.retain);
        let known = Known::at(entry.decisions(), self.turn.now);
        let verdict = self.rules.check(&check, known);
        if verdict == Verdict::Unknown
            && let Some(question) = self.rules.question(&check, known)
        {
            let Err(question) = self.refresh(slot, question) else { return self.is_publish_decided(slot, publish) };
            self.pause_for(slot, vec![question], Self::read_on);
            return false;
        }
        self.permissions.publication = verdict;
        self.unpin(slot);
        true
    }
}

/// The last messages and the will of the client's former connection come first.
fn wait_for_predecessor(shard: &mut Shard, slot: u32) {
    let Some(entry) = shard.sessions.at_mut(slot) else { return };
    let (session, epoch) = (entry.handle(slot), entry.will_epoch);
    entry.conn.iter_mut().for_each(|conn| conn.is_asking = true);
    let resume = move |shard: &mut Shard| {
        if shard.sessions.get(session).is_some_and(|entry| entry.will_epoch == epoch) {
            shard.resume_after_answers(session, Shard::read_on);
        }
    };
    let client_id = entry.session.client_id().clone();
    shard.permissions.behind.insert(client_id.clone(), Box::new(resume));
    crate::worker::deliver::undecided::client_has_returned(shard, &client_id); // another node may have sent a will since
}
