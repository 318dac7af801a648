//! A stored queue whose bodies are read page by page.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use proptest::prelude::*;

use super::crashes::Store;
use super::packets::*;
use super::*;

const PAGE: usize = 2;

/// A session with its store, and a client that acknowledges when it is told to.
struct Queue {
    pair: SessionFixture,
    store: Store,
    unacknowledged: VecDeque<u16>,
    received: Vec<String>,
    /// An answer of the store can arrive after any later step.
    last_answer: Option<(RangeInclusive<u64>, Vec<Moving>)>,
}

impl Queue {
    fn new(is_stored: bool, depth: usize) -> Self {
        let mut pair = SessionFixture::new(Version::V5);
        (pair.limits.queue.depth, pair.limits.queue.bytes, pair.limits.queue.page) = (depth, 1 << 30, PAGE);
        pair.session.keep(is_stored);
        Self { pair, store: Store::default(), unacknowledged: VecDeque::new(), received: Vec::new(), last_answer: None }
    }

    fn publish(&mut self, number: usize, qos: Qos, lifetime: Option<u64>) {
        let mut message = Message::new("t", &[], number.to_string().as_bytes());
        message.expires_at = lifetime.map(|seconds| self.pair.now.after_secs(seconds));
        self.pair.deliver_message(qos, message);
    }

    fn read(&mut self, first: u64) -> (RangeInclusive<u64>, Vec<Moving>) {
        let page = self.store.page(first, 3);
        let answer = (first..=page.last().map_or(self.pair.session.last_seq(), |(meta, _)| meta.seq), page);
        self.last_answer.insert(answer).clone()
    }

    /// Commits, and makes all reads that the session asks for.
    fn settle(&mut self) {
        loop {
            self.store.apply(std::mem::take(&mut self.pair.out.changes));
            if let Some(Recount::Uncounted(first, _) | Recount::Expired(first)) =
                self.pair.session.next_recount(self.pair.now)
            {
                let (seqs, page) = self.read(first);
                let page: Vec<Moving> = page.into_iter().map(|(meta, _)| (meta, None)).collect();
                assert_eq!(
                    self.pair.session.recount(&seqs, &page, &self.pair.limits, self.pair.now, &mut self.pair.out),
                    0
                );
            } else if let Some(first) = self.pair.session.next_page(&self.pair.limits) {
                assert!(self.pair.pump().out.fills, "nobody would have asked for this page");
                let (seqs, page) = self.read(first);
                assert_eq!(self.pair.session.load(&seqs, &page, &mut self.pair.out), 0);
            } else {
                break;
            }
            self.pair.out.fills = false;
            self.pair.pump();
        }
        for line in self.pair.sent() {
            self.unacknowledged.extend(lines::id_of(&line));
            self.received.push(line.split(['=', ' ']).nth(2).expect("a payload").to_owned());
        }
    }

    fn leave(&mut self) {
        let _ = self.pair.drop_connection();
        self.unacknowledged.clear();
        if self.pair.limits.queue.page > 0 {
            self.pair.session.unload(&self.pair.limits);
        }
    }

    fn connect(&mut self) {
        self.leave();
        self.pair.attach(Connect::persistent(Version::V5));
    }

    /// Lists only the window and the next message, as a backend does for a long queue.
    fn restart(&mut self) {
        self.leave();
        let mut listed: Vec<MessageMeta> = self.store.page(0, usize::MAX).into_iter().map(|(meta, _)| meta).collect();
        let tail =
            listed.split_off(listed.iter().position(|it| it.stage == Stage::Queued).map_or(listed.len(), |at| at + 1));
        self.pair.session = Session::restore(Arc::from("client"), self.pair.session.kept(), [], listed, self.pair.now);
        if let Some((first, last)) = tail.first().zip(tail.last()) {
            self.pair.session.append_uncounted(&(first.seq..=last.seq));
        }
    }

    fn acknowledge(&mut self) -> bool {
        self.unacknowledged.pop_front().map(|id| _ = self.pair.feed(puback(id)).pump()).is_some()
    }

    fn drain(&mut self) -> &[String] {
        self.connect();
        self.settle();
        while self.acknowledge() {
            self.settle();
        }
        &self.received
    }
}

#[derive(Clone, Debug)]
enum Step {
    Publish(usize, Option<u64>),
    Acknowledge,
    Connect,
    Leave,
    Restart,
    Wait(u64),
    /// Removes the queued message at this position.
    Remove(usize),
    Purge(usize),
    RepeatAnswer,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (1..12_usize, proptest::option::of(1..20_u64)).prop_map(|(count, lifetime)| Step::Publish(count, lifetime)),
        12 => Just(Step::Acknowledge),
        2 => Just(Step::Connect),
        1 => Just(Step::Leave),
        1 => Just(Step::Restart),
        2 => (1..6_u64).prop_map(Step::Wait),
        2 => (0..30_usize).prop_map(Step::Remove),
        1 => (1..8_usize).prop_map(Step::Purge),
        2 => Just(Step::RepeatAnswer),
    ]
}

impl Queue {
    fn apply(&mut self, step: &Step, published: usize) {
        match *step {
            Step::Publish(count, lifetime) => {
                (published..published + count).for_each(|it| self.publish(it, Q1, lifetime))
            }
            Step::Acknowledge => _ = self.acknowledge(),
            Step::Connect => self.connect(),
            Step::Restart if self.pair.limits.queue.page > 0 => self.restart(),
            Step::Leave | Step::Restart => self.leave(),
            Step::Wait(seconds) => {
                self.pair.advance(seconds * 1000);
                self.pair.session.drop_expired(self.pair.now, &mut self.pair.out);
            }
            Step::Remove(position) => {
                let seqs =
                    Vec::from_iter(self.pair.session.queued_after(0, usize::MAX).get(position).map(|(seq, _)| *seq));
                self.pair.session.remove_queued(&seqs, &mut self.pair.out);
            }
            Step::Purge(count) => _ = self.pair.session.purge_queued(count, &mut self.pair.out),
            Step::RepeatAnswer => {
                if let Some((seqs, page)) = &self.last_answer {
                    assert_eq!(self.pair.session.load(seqs, page, &mut self.pair.out), 0);
                }
            }
        }
        self.settle();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn pages_change_nothing_for_the_client(steps in prop::collection::vec(step(), 1..80), depth in 10..80_usize) {
        let (mut paged, mut in_memory) = (Queue::new(true, depth), Queue::new(false, depth));
        in_memory.pair.limits.queue.page = 0;
        in_memory.pair.session.number();
        let mut published = 0;
        for step in &steps {
            paged.apply(step, published);
            in_memory.apply(step, published);
            published += if let Step::Publish(count, _) = step { *count } else { 0 };
            prop_assert_eq!(paged.pair.session.depths().2, in_memory.pair.session.depths().2);
            prop_assert_eq!(&paged.received, &in_memory.received);
        }
        prop_assert_eq!(paged.drain(), in_memory.drain());
        prop_assert_eq!(paged.pair.session.depths(), (0, 0, 0, 0));
        prop_assert!(paged.store.messages.is_empty());
    }
}

fn numbers(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

#[test]
fn long_queue_takes_few_entries() {
    for is_connected in [false, true] {
        let mut queue = Queue::new(true, usize::MAX);
        if is_connected {
            queue.connect();
        }
        (0..10_000).for_each(|number| queue.publish(number, Q1, None));
        assert!(queue.pair.session.entry_count() < 40, "{}", queue.pair.session.entry_count());
        assert_eq!(queue.pair.session.held().0, 10_000);
        assert_eq!(queue.drain(), numbers(0..10_000));
    }
}

#[test]
fn qos0_keeps_its_place_between_stored_messages() {
    let mut queue = Queue::new(true, usize::MAX);
    queue.pair.limits.queue.qos0 = true;
    (0..100).for_each(|number| queue.publish(number, if number % 10 == 0 { Q0 } else { Q1 }, None));
    assert_eq!(queue.drain(), numbers(0..100));
}

#[test]
fn estimate_drops_no_message() {
    let mut queue = Queue::new(true, 100);
    (0..100).for_each(|number| queue.publish(number, Q1, (2..99).contains(&number).then_some(1)));
    queue.apply(&Step::Wait(1), 0);
    queue.restart();
    queue.pair.limits.queue.depth = 5;
    assert_eq!((queue.pair.session.is_counted(), queue.pair.session.depths().2), (false, 100));
    queue.publish(100, Q1, None);
    assert_eq!(queue.pair.session.page(0, 10, usize::MAX).0.len(), 1, "a listing must not skip the uncounted messages");
    assert_eq!(queue.drain(), ["0", "1", "99", "100"]);
}

#[test]
fn messages_that_the_store_lacks_leave_their_run() {
    let mut queue = Queue::new(true, 100);
    (0..20).for_each(|number| queue.publish(number, Q1, None));
    queue.settle();
    let mut page = queue.store.page(0, 20);
    page.remove(10);
    assert_eq!(queue.pair.session.load(&(1..=20), &page, &mut queue.pair.out), 1);
    assert_eq!(queue.drain(), [numbers(0..10), numbers(11..20)].concat());
}

#[test]
fn run_outlasts_a_jump_of_the_wall_clock() {
    let mut queue = Queue::new(true, 100);
    (0..20).for_each(|number| queue.publish(number, Q1, Some(3600)));
    queue.settle();
    let mut page = queue.store.page(0, 20);
    for (meta, _) in &mut page {
        meta.expires_at = Some(Time(0));
    }
    assert_eq!(queue.pair.session.load(&(1..=20), &page, &mut queue.pair.out), 0);
    assert_eq!(queue.drain(), numbers(0..20));
}
