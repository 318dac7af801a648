//! The queue of a peer that is down and may return with its sessions. It keeps the messages for the peer's routes, and
//! no publisher waits for it. Newer messages are dropped beyond `cluster.offline_queue`.

use std::sync::Arc;

use brokerd_base::router::{Outbound, Outcome, Share};
use mqtt::{MessageId, Qos};

use super::queue::{Queue, ReleaseOutcome, cost};

impl Queue {
    /// Switches to offline mode: publishers stop waiting. The peer's messages for shared groups go to other members.
    pub(crate) fn enter_offline_mode(&mut self, limit: usize) -> ReleaseOutcome {
        self.away_limit = Some(usize::MAX); // the limit applies to new messages only
        self.requeue_unstored();
        let mut released = ReleaseOutcome::default();
        // The peer may have delivered a sent message to a group member. QoS 2 allows no duplicate for another.
        let most = if self.keeps_jobs { Qos::AtMostOnce } else { Qos::AtLeastOnce };
        for sent in self.sent.iter_mut().filter(|sent| !sent.is_done) {
            let messages = std::mem::take(&mut sent.messages).into_iter();
            let detach = |outbound| detach_from_publisher(outbound, most, &mut released);
            sent.messages = messages.filter_map(detach).collect();
            sent.bytes = sent.messages.iter().map(cost).sum();
            sent.is_done = sent.messages.is_empty();
        }
        while self.sent.pop_front_if(|sent| sent.is_done).is_some() {}
        self.bytes = self.sent.iter().filter(|sent| !sent.is_done).map(|sent| sent.bytes).sum();
        let mut waiting = std::mem::take(&mut self.waiting).into();
        self.push_while_offline(&mut waiting, &mut released);
        self.away_limit = Some(limit);
        (self.examined, self.for_histories) = Default::default();
        released
    }

    /// Makes room for new messages of sessions, by dropping the oldest ones that only a history wants. New messages for
    /// histories leave the batch if that is not enough. Returns how many messages were dropped.
    pub(crate) fn drop_for_histories(&mut self, batch: &mut Vec<Outbound>, for_histories: &[MessageId]) -> u64 {
        let Some(limit) = self.away_limit else { return 0 };
        self.for_histories.extend(for_histories);
        let added: usize = batch.iter().map(cost).sum();
        if self.bytes + added <= limit || self.for_histories.is_empty() {
            return 0;
        }
        let before = self.waiting.len() + batch.len();
        // Each pass moves the rest of the queue, so it frees enough for many messages.
        let goal = limit.saturating_sub(added.max(limit / 16));
        let mut rest = self.waiting.split_off(self.examined.min(self.waiting.len()));
        while self.bytes > goal
            && let Some(oldest) = rest.pop_front()
        {
            if !may_be_job(&oldest) && self.for_histories.remove(&oldest.message.id) {
                self.bytes -= cost(&oldest);
            } else {
                self.waiting.push_back(oldest);
            }
        }
        self.examined = self.waiting.len();
        self.waiting.append(&mut rest);
        self.backlog_to = self.backlog_to.min(self.position());
        if self.in_doubt_to != u64::MAX {
            self.in_doubt_to = self.in_doubt_to.min(self.position());
        }
        if self.bytes + added > limit {
            // A message with a ticket was routed before the peer failed, and its publisher awaits an answer.
            batch.retain(|outbound| {
                outbound.ticket.is_some() || may_be_job(outbound) || !self.for_histories.remove(&outbound.message.id)
            });
        }
        (before - self.waiting.len() - batch.len()) as u64
    }

    /// Queues messages for a peer that is down, and returns how many it keeps. All are lost if it is not expected back.
    pub(crate) fn push_while_offline(&mut self, batch: &mut Vec<Outbound>, released: &mut ReleaseOutcome) -> u64 {
        let Some(limit) = self.away_limit else {
            batch.drain(..).for_each(|outbound| released.add(outbound, Qos::ExactlyOnce));
            return 0;
        };
        let before = self.waiting.len();
        let most = if self.keeps_jobs { Qos::AtMostOnce } else { Qos::ExactlyOnce };
        for outbound in batch.drain(..) {
            let Some(kept) = detach_from_publisher(outbound, most, released) else { continue };
            if self.bytes + cost(&kept) > limit {
                released.lost += 1;
                continue;
            }
            self.bytes += cost(&kept);
            self.waiting.push_back(kept);
        }
        (self.waiting.len() - before) as u64
    }

    /// The unacknowledged messages that were queued while the peer was down, or sent while other nodes may have its
    /// sessions.
    pub(crate) fn backlog(&self) -> impl Iterator<Item = &Outbound> {
        let is_all = self.away_limit.is_some();
        let last = self.backlog_to.max(self.in_doubt_to);
        let sent = self.sent.iter().filter(move |sent| !sent.is_done && (is_all || sent.from < last));
        let kept = usize::try_from(last.saturating_sub(self.framed)).unwrap_or(usize::MAX);
        let waiting = self.waiting.iter().take(if is_all { usize::MAX } else { kept });
        sent.flat_map(|sent| &sent.messages).chain(waiting).chain(&self.kept.parked.messages)
    }

    /// Whether the peer has yet to confirm messages that were queued while it was down.
    pub(crate) fn has_backlog(&self) -> bool {
        !self.is_acked_up_to(self.backlog_to)
    }

    pub(crate) fn unacknowledged(&self) -> impl Iterator<Item = &Outbound> {
        self.kept.messages().chain(self.sent.iter().flat_map(|sent| &sent.messages)).chain(&self.waiting)
    }

    /// Adds messages that were accepted before a restart, whatever the limits are now. The peer has to acknowledge them.
    /// Returns the position after them.
    pub(crate) fn push_backlog(&mut self, messages: &mut Vec<Outbound>) -> u64 {
        self.push(messages);
        self.backlog_to = self.position();
        self.backlog_to
    }

    /// Ends offline mode. The peer has to acknowledge the messages that were queued meanwhile.
    pub(crate) fn leave_offline_mode(&mut self) {
        self.requeue_parked();
        self.for_histories = Default::default();
        if self.away_limit.take().is_some() {
            self.backlog_to = self.position();
        }
    }
}

/// The copy for a shared group has the same id as that for the plain subscribers.
pub(crate) fn may_be_job(outbound: &Outbound) -> bool {
    outbound.share.as_ref().is_some_and(|share| !share.serve.is_empty() || !share.flooded.is_empty())
}

/// Separates a message from its waiting publisher. Returns the part that stays for the peer's own sessions. `most` is
/// the highest QoS at which another member of a shared group may get the message.
fn detach_from_publisher(mut outbound: Outbound, most: Qos, released: &mut ReleaseOutcome) -> Option<Outbound> {
    let qos = outbound.message.qos;
    if let Some(share) = outbound.share.clone().filter(|share| !share.serve.is_empty() && !share.waits && qos <= most) {
        let served = share.served.iter().chain(&share.serve).cloned().collect(); // the peer must not serve them again
        let rest = Share { serve: Vec::new(), served, only_groups: false, ..(*share).clone() };
        let stays = !share.only_groups && qos != Qos::AtMostOnce;
        let kept = stays.then(|| Outbound { ticket: None, share: Some(Arc::new(rest)), ..outbound.clone() });
        released.for_groups.push(outbound);
        return kept;
    }
    released.settled.extend(outbound.ticket.take().map(|ticket| (ticket, Outcome::Done)));
    (qos != Qos::AtMostOnce).then_some(outbound)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use brokerd_base::router::{Ticket, TicketKind};
    use mqtt::Message;
    use proto::peer::forward_refused::Why;
    use proto::peer::{ForwardAck, ForwardRefused};

    use super::*;

    fn outbound(token: u64, qos: Qos) -> Outbound {
        let mut message = Message::new("t", &[], &[b'x'; 100]);
        message.qos = qos;
        message.id.sequence = token;
        let ticket = Some(Ticket::new(0, token));
        Outbound { message: Arc::new(message), ticket, share: None, retained_at: 0 }
    }

    #[test]
    fn job_stays_when_the_copy_for_a_history_gives_way() {
        let plain = |token| Outbound { ticket: None, ..outbound(token, Qos::AtLeastOnce) };
        let share = Arc::new(Share { serve: vec!["$share/g/t".into()], waits: true, ..Share::default() });
        let job = Outbound { share: Some(share), ..plain(1) };
        let mut queue = Queue::new(1 << 20);
        queue.enter_offline_mode(cost(&job) + 2 * cost(&plain(1)));
        for (outbound, is_for_history) in [(job, false), (plain(1), true), (plain(2), true), (plain(3), false)] {
            let for_histories = Vec::from_iter(is_for_history.then_some(outbound.message.id));
            let mut batch = vec![outbound];
            queue.drop_for_histories(&mut batch, &for_histories);
            queue.push_while_offline(&mut batch, &mut ReleaseOutcome::default());
        }
        let kept: Vec<_> = queue.waiting.iter().map(|it| (it.message.id.sequence, may_be_job(it))).collect();
        assert_eq!(kept, [(1, true), (2, false), (3, false)]);
    }

    #[test]
    fn stopping_node_keeps_the_jobs_of_a_peer_that_goes_down() {
        let share = Arc::new(Share { serve: vec!["$share/g/t".into()], ..Share::default() });
        let job = |token| Outbound { share: Some(share.clone()), ..outbound(token, Qos::AtLeastOnce) };
        let mut queue = Queue::new(1 << 20);
        queue.push(&mut vec![job(1)]);
        queue.next().unwrap();
        queue.push(&mut vec![job(2)]);
        queue.keeps_jobs = true;
        assert!(queue.enter_offline_mode(1 << 20).for_groups.is_empty());
        assert_eq!(queue.unacknowledged().filter(|one| one.share.as_ref() == Some(&share)).count(), 2);
    }

    fn tokens(released: &ReleaseOutcome) -> Vec<u64> {
        released.settled.iter().map(|(ticket, _)| ticket.token).collect()
    }

    /// The messages of all frames, and whether each frame is to be acknowledged.
    fn drain_frames(queue: &mut Queue) -> Vec<(u64, bool)> {
        let frames = std::iter::from_fn(|| queue.next());
        frames
            .flat_map(|frame| frame.messages.into_iter().map(move |one| (one.message.id.sequence, frame.ack)))
            .collect()
    }

    #[test]
    fn returning_peer_gets_queued_messages() {
        let mut queue = Queue::new(1 << 20);
        queue.push(&mut vec![outbound(1, Qos::AtLeastOnce)]);
        queue.next().unwrap();
        queue.push(&mut vec![outbound(2, Qos::ExactlyOnce), outbound(3, Qos::AtMostOnce)]);
        assert_eq!(tokens(&queue.enter_offline_mode(1 << 20)), [1, 2, 3], "nobody waits");
        let mut released = ReleaseOutcome::default();
        queue.push_while_offline(&mut vec![outbound(4, Qos::AtLeastOnce), outbound(5, Qos::AtMostOnce)], &mut released);
        assert_eq!((tokens(&released), released.lost), (vec![4, 5], 0));
        queue.leave_offline_mode();
        queue.resume(0);
        assert_eq!(drain_frames(&mut queue), [(1, true), (2, true), (4, true)]);
        queue.on_ack(&ForwardAck { up_to: queue.number, ..ForwardAck::default() });
        assert!(queue.is_empty());
        let silent = |token| vec![Outbound { ticket: None, ..outbound(token, Qos::AtLeastOnce) }];
        let mut later = Vec::new();
        for token in 6..9 {
            queue.push(&mut silent(token));
            later.extend(drain_frames(&mut queue));
        }
        assert_eq!(later.last(), Some(&(8, false)), "nobody waits for it any more");
    }

    /// A session that moves meanwhile gets the messages from this queue, because its new node is not known yet.
    #[test]
    fn in_doubt_messages_count_as_backlog() {
        let mut queue = Queue::new(1 << 20);
        queue.set_in_doubt(true);
        queue.push(&mut vec![outbound(1, Qos::AtLeastOnce)]);
        assert_eq!(queue.backlog().count(), 1);
        let number = queue.next().unwrap().number;
        assert_eq!(queue.backlog().count(), 1);
        queue.set_in_doubt(false);
        queue.push(&mut vec![outbound(2, Qos::AtLeastOnce)]);
        assert_eq!(queue.backlog().count(), 1, "the second one is for the peer alone");
        queue.on_ack(&ForwardAck { up_to: number, ..ForwardAck::default() });
        assert_eq!(queue.backlog().count(), 0);
    }

    #[test]
    fn full_away_queue_drops_newer_messages() {
        let mut queue = Queue::new(100);
        queue.enter_offline_mode(1_000);
        let mut released = ReleaseOutcome::default();
        queue.push_while_offline(&mut (1..=20).map(|token| outbound(token, Qos::AtLeastOnce)).collect(), &mut released);
        assert_eq!(released.settled.len(), 20);
        assert!(released.lost > 10 && !queue.is_congested());
        queue.leave_offline_mode();
        assert!(queue.is_congested(), "until it has caught up");
        assert_eq!(drain_frames(&mut queue).len() as u64, 20 - released.lost);
    }

    #[test]
    fn restored_messages_ignore_the_limit() {
        let mut queue = Queue::new(100);
        queue.enter_offline_mode(100);
        let restored = (1..=20).map(|token| Outbound { ticket: None, ..outbound(token, Qos::AtLeastOnce) });
        let end = queue.push_backlog(&mut restored.collect());
        assert_eq!(queue.enter_offline_mode(100).lost, 0, "as when the peer restarts");
        queue.leave_offline_mode();
        assert_eq!(drain_frames(&mut queue).len(), 20);
        assert!(!queue.is_acked_up_to(end));
        queue.on_ack(&ForwardAck { up_to: queue.number, ..ForwardAck::default() });
        assert!(queue.is_acked_up_to(end));
    }

    fn refuse_frame(queue: &mut Queue, number: u64) {
        let refused = vec![ForwardRefused { number, index: 0, why: Why::Full.into() }];
        let acked = queue.on_ack(&ForwardAck { up_to: number, refused, ..ForwardAck::default() });
        queue.keep_unstored(acked.unstored);
        queue.keep_copies(acked.copies);
    }

    #[test]
    fn refused_backlog_is_repeated_only_for_a_new_process() {
        let mut queue = Queue::new(1 << 20);
        queue.push_backlog(&mut vec![Outbound { ticket: None, ..outbound(1, Qos::AtLeastOnce) }]);
        queue.push(&mut vec![outbound(2, Qos::AtLeastOnce)]);
        assert_eq!([(); 2].map(|()| queue.next().unwrap().is_backlog), [true, false]);
        for (received, repeated) in [(2, &[][..]), (0, &[(1, true), (2, true)])] {
            refuse_frame(&mut queue, 1);
            assert_eq!((queue.unstored_count(), queue.depth().0), (1, 1));
            queue.enter_offline_mode(1 << 20);
            queue.leave_offline_mode();
            queue.resume(received);
            assert_eq!(drain_frames(&mut queue), repeated);
        }
        refuse_frame(&mut queue, 1);
        queue.forget_unstored(u64::MAX);
        assert_eq!(queue.unacknowledged().count(), 1);
    }

    #[test]
    fn copy_outlives_a_partition_although_the_peer_has_forgotten_its_refusal() {
        let mut queue = Queue::new(1 << 20);
        queue.push_backlog(&mut vec![Outbound { ticket: None, ..outbound(1, Qos::AtLeastOnce) }]);
        queue.next().unwrap();
        refuse_frame(&mut queue, 1);
        queue.enter_offline_mode(1 << 20);
        queue.leave_offline_mode();
        queue.resume(1);
        assert_eq!(queue.on_ack(&ForwardAck { up_to: 1, ..ForwardAck::default() }).copies.len(), 1);
    }

    #[test]
    fn adopted_copy_ignores_an_older_answer_and_goes_only_to_a_new_process() {
        let mut queue = Queue::new(1 << 20);
        let copy = || vec![Outbound { ticket: None, ..outbound(1, Qos::AtLeastOnce) }];
        queue.adopt_unstored(copy(), 7);
        let asked = queue.last_unstored().unwrap();
        queue.adopt_unstored(copy(), 7);
        queue.forget_unstored(asked);
        for (generation, repeated) in [(7, &[][..]), (8, &[(1, true)])] {
            assert_eq!(queue.unstored_count(), 1);
            queue.enter_offline_mode(1 << 20);
            queue.leave_offline_mode();
            queue.repeat_adopted_unless_from(Some(generation));
            assert_eq!(drain_frames(&mut queue), repeated);
        }
    }

    #[test]
    fn refusal_that_a_partition_has_delayed_loses_nothing() {
        let mut queue = Queue::new(1 << 20);
        queue.push(&mut vec![outbound(1, Qos::AtLeastOnce)]);
        queue.next().unwrap();
        assert_eq!(tokens(&queue.enter_offline_mode(1 << 20)), [1]);
        queue.leave_offline_mode();
        queue.resume(1);
        refuse_frame(&mut queue, 1);
        assert!(queue.next().unwrap().is_backlog);
    }

    #[test]
    fn only_accepted_messages_are_parked_within_the_limit() {
        let of_kind = |(token, kind)| Outbound {
            ticket: Some(Ticket { worker: 0, token, kind }),
            ..outbound(token, Qos::AtLeastOnce)
        };
        let kinds = [(1, TicketKind::Refusable), (2, TicketKind::Accepted), (3, TicketKind::Accepted)];
        let mut queue = Queue::new(1);
        queue.push(&mut kinds.map(of_kind).into());
        let released = queue.refuse_or_park(Vec::new(), cost(&outbound(0, Qos::AtLeastOnce)));
        let outcomes: Vec<_> = released.settled.iter().map(|(_, outcome)| *outcome).collect();
        assert_eq!(outcomes, [Outcome::Full, Outcome::Done, Outcome::Full]);
        assert!(!queue.is_congested());
        queue.leave_offline_mode();
        assert_eq!(drain_frames(&mut queue), [(2, true)]);
    }

    #[test]
    fn a_peer_that_does_not_return_loses_everything() {
        let mut queue = Queue::new(1 << 20);
        queue.enter_offline_mode(1 << 20);
        queue.push_while_offline(&mut vec![outbound(1, Qos::AtLeastOnce)], &mut ReleaseOutcome::default());
        assert_eq!(queue.release().lost, 1);
        let mut released = ReleaseOutcome::default();
        queue.push_while_offline(&mut vec![outbound(2, Qos::AtLeastOnce)], &mut released);
        assert_eq!((tokens(&released), released.lost, queue.is_empty()), (vec![2], 1, true));
    }

    #[test]
    fn offline_peers_group_messages_are_reassigned() {
        let mut queue = Queue::new(1 << 20);
        let shared = |token, only_groups| {
            let share = Share { serve: vec!["$share/g/t".into()], only_groups, ..Share::default() };
            Outbound { share: Some(Arc::new(share)), ..outbound(token, Qos::AtLeastOnce) }
        };
        queue.push(&mut vec![shared(1, true), shared(2, false)]);
        let released = queue.enter_offline_mode(1 << 20);
        assert_eq!((released.for_groups.len(), released.lost), (2, 0));
        queue.leave_offline_mode();
        let frame = queue.next().unwrap();
        assert_eq!(frame.messages.len(), 1);
        let share = frame.messages[0].share.as_ref().unwrap();
        assert_eq!((&*share.serve, &*share.served), (&[][..], &["$share/g/t".into()][..]));
    }
}
