//! Seeded histories of a webhook that postpones some tenants for a while.

use std::collections::{BTreeMap, VecDeque};

use mqtt::bridge_topic::BridgeTopic;
use mqtt::{Metadata, PacketId, Time};

use super::local::LOCAL_TERMS;
use super::{Random, message, number_of};
use crate::{
    Action, Envelope, Failure, LocalTerms, Machine, Marks, Outgoing, QueueLength, QueueRequest, Settings, Terms,
};

const TENANTS: [&str; 4] = ["acme", "bolt", "core", ""];
const WINDOW: usize = 6;

enum Job {
    Send(Vec<Outgoing>),
    Queue(QueueRequest),
}

struct Site {
    random: Random,
    now: Time,
    machine: Machine,
    /// By sequence number, which is also the packet identifier, with whether the queue has delivered it.
    queue: BTreeMap<u64, (Envelope, bool)>,
    is_open: bool,
    jobs: VecDeque<Job>,
    limited: Vec<&'static str>,
    published: BTreeMap<&'static str, Vec<u64>>,
    accepted: BTreeMap<String, Vec<u64>>,
    last_seq: u64,
}

impl Site {
    fn new(seed: u64) -> Self {
        let settings = Settings {
            lines: vec![BridgeTopic::parse("out/#").unwrap()],
            takes_batches: true,
            addresses: 1,
            timeout: 3_600_000,
            rejected_bytes: 1 << 20,
            refuses: false,
            has_clean_session: false,
            marks: Marks { own: "own".into(), siblings: Vec::new() },
            target: 1,
        };
        let mut machine = Machine::new(settings, Time(1));
        machine.dead_letters_opened();
        let (queue, jobs, limited, published, accepted) = Default::default();
        Self {
            random: Random(seed),
            now: Time(1),
            machine,
            queue,
            is_open: false,
            jobs,
            limited,
            published,
            accepted,
            last_seq: 0,
        }
    }

    fn publish(&mut self, tenant: &'static str) {
        self.last_seq += 1;
        let message = message(&format!("out/{tenant}"), self.last_seq, false).with_metadata(Metadata::of(None, tenant));
        self.queue.insert(self.last_seq, (Envelope { id: self.last_seq.into(), at: 0, message }, false));
        self.published.entry(tenant).or_default().push(self.last_seq);
    }

    /// Returns whether anything has happened.
    fn step(&mut self) -> bool {
        self.machine.advance(self.now, 0);
        self.machine.counted(QueueLength { waiting: self.queue.len() as u64, ..QueueLength::default() });
        while let Some(action) = self.machine.poll() {
            match action {
                Action::Connect { .. } => {
                    self.machine.connected(Terms {
                        has_session: true,
                        window: 4,
                        is_v5: false,
                        has_subscription_ids: false,
                    });
                }
                Action::OpenQueue { .. } => {
                    self.is_open = true;
                    self.machine.queue_opened(LocalTerms { queue_window: WINDOW, ..LOCAL_TERMS }, Vec::new());
                }
                Action::Acknowledge(id) => assert!(self.queue.remove(&id.get().into()).is_some()),
                Action::Send(batch) => self.jobs.push_back(Job::Send(batch)),
                Action::ResendRetained { .. } => {}
                other => panic!("{other:?}"),
            }
        }
        self.jobs.extend(self.machine.poll_queue().map(Job::Queue));
        self.random.one_in(2) && self.deliver() || self.finish_job() || self.deliver()
    }

    fn deliver(&mut self) -> bool {
        let next = self.queue.iter_mut().take(WINDOW).find(|(_, (_, is_delivered))| !is_delivered);
        let Some((seq, (envelope, is_delivered))) = next.filter(|_| self.is_open) else { return false };
        *is_delivered = true;
        self.machine.queued(PacketId::new(*seq as u16), envelope.clone());
        true
    }

    fn finish_job(&mut self) -> bool {
        let place = self.random.below(self.jobs.len().max(1) as u64) as usize;
        match self.jobs.remove(place) {
            Some(Job::Send(batch)) => {
                for Outgoing { number, envelope, .. } in batch {
                    let tenant = envelope.message.tenant();
                    if self.limited.contains(&tenant) {
                        self.machine.answered(&[number], Err(Failure::later("429")));
                        continue;
                    }
                    self.accepted.entry(tenant.to_owned()).or_default().push(number_of(&envelope.message));
                    self.machine.answered(&[number], Ok(()));
                }
            }
            Some(Job::Queue(QueueRequest::Read(search))) => {
                let visited: Vec<_> = self.queue.range(search.after + 1..).filter(|(_, it)| !it.1).take(5).collect();
                let last = visited.last().map_or(search.after, |(seq, _)| **seq);
                let wanted = visited.into_iter().filter(|(_, (envelope, _))| search.wants(&envelope.message));
                self.machine.read_ahead(wanted.map(|(seq, (envelope, _))| (*seq, envelope.clone())).collect(), last);
            }
            Some(Job::Queue(QueueRequest::Remove(messages))) => {
                for (seq, _) in messages {
                    assert!(matches!(self.queue.remove(&seq), Some((_, false))), "{seq} was in flight");
                }
                self.machine.removed_ahead();
            }
            None => return false,
        }
        true
    }

    fn run_for(&mut self, millis: u64) {
        let end = self.now.after_millis(millis);
        while self.now < end {
            if !self.step() {
                self.now = self.machine.deadline().map_or(end, |at| at.min(end));
            }
        }
    }

    fn assert_complete(&self, tenant: &str, seed: u64) {
        assert_eq!(self.accepted.get(tenant), self.published.get(tenant), "{tenant:?}, seed {seed}");
    }
}

#[test]
fn each_tenant_that_the_target_takes_gets_its_messages_through_once_and_in_order() {
    for seed in 0..200 {
        let mut site = Site::new(seed);
        for _ in 0..8 {
            site.limited = TENANTS[..3].iter().copied().filter(|_| site.random.one_in(2)).collect();
            for _ in 0..site.random.below(60) {
                let tenant = site.random.choose(&TENANTS);
                site.publish(tenant);
                let pause = site.random.choose(&[0, 0, 1, 700]);
                site.run_for(pause);
            }
            site.run_for(40_000);
            for tenant in TENANTS.iter().filter(|tenant| !site.limited.contains(tenant)) {
                site.assert_complete(tenant, seed);
            }
        }
        site.limited.clear();
        site.run_for(40_000);
        TENANTS.iter().for_each(|tenant| site.assert_complete(tenant, seed));
        assert!(site.queue.is_empty(), "seed {seed}");
    }
}
