//! Random histories. Once all links work again, each id has one owner, and its registrar knows that owner.
use super::*;

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

struct History {
    sim: Sim,
    random: u64,
    /// The node that is isolated, as all nodes see it.
    isolated: Option<&'static str>,
    log: Vec<String>,
}

impl History {
    fn random_below(&mut self, bound: u64) -> usize {
        self.random = next_random(self.random);
        usize::try_from((self.random >> 33) % bound).unwrap()
    }

    fn update_view(&mut self, name: &'static str) {
        let sees = |other: &&&str| self.isolated.is_none_or(|cut| (cut == **other) == (cut == name));
        let seen: Vec<String> = NAMES.iter().filter(sees).map(ToString::to_string).collect();
        self.log.push(format!("{name} sees {}", seen.join(" ")));
        self.sim.nodes[name].claims.on_view(seen);
    }

    /// Some nodes notice a change at once, some later, and some only after the next change.
    async fn update_some_views(&mut self) {
        for name in NAMES {
            if self.random_below(2) == 0 {
                self.update_view(name);
                self.pause().await;
            }
        }
    }

    async fn pause(&mut self) {
        let pause = self.random_below(4) * self.random_below(400);
        tokio::time::sleep(Duration::from_millis(pause as u64)).await;
    }

    async fn heal(&mut self) {
        self.log.push("heal".to_owned());
        self.sim.net.blocked.lock().clear();
        self.isolated = None;
        self.update_some_views().await;
    }

    async fn claim_some(&mut self) {
        let mut claims = Vec::new();
        for _ in 0..=self.random_below(4) {
            let (name, id) = (NAMES[self.random_below(5)], format!("id-{}", self.random_below(6)));
            self.log.push(format!("{name} claims {id}"));
            claims.push((name, id));
        }
        let claims = claims.iter().map(|(name, id)| Box::pin(self.sim.claim(name, id)));
        join(claims.collect()).await;
    }

    async fn step(&mut self) {
        match self.random_below(12) {
            0 if self.isolated.is_none() => {
                let name = NAMES[self.random_below(5)];
                self.log.push(format!("{name} is cut off"));
                self.sim.isolate(name);
                self.claim_some().await;
                self.isolated = Some(name);
                self.update_some_views().await;
            }
            1 => self.heal().await,
            2 if self.isolated.is_none() => {
                let name = NAMES[self.random_below(5)];
                self.log.push(format!("{name} starts anew"));
                self.sim.kill(name);
                self.sim.add(name, Duration::ZERO);
                self.update_view(name);
            }
            3 => {
                let (name, id) = (NAMES[self.random_below(5)], Arc::from(format!("id-{}", self.random_below(6))));
                if let Some(epoch) = self.sim.nodes[name].sessions.0.lock().remove(&id) {
                    self.log.push(format!("{name} releases {id}"));
                    self.sim.nodes[name].claims.release(&id, epoch);
                }
            }
            4 => self.sim.settle().await,
            5 => {
                let name = NAMES[self.random_below(5)];
                self.update_view(name);
                self.pause().await;
            }
            _ => self.claim_some().await,
        }
    }

    fn check(&self, seed: u64) {
        for id in (0..6).map(|n| format!("id-{n}")) {
            let owners = self.sim.owners(&id);
            let story = || format!("seed {seed}, {id}: {owners:?}\n{}", self.log.join("\n"));
            assert!(owners.len() <= 1, "{}", story());
            let registrar = self.sim.nodes["a"].claims.engine.lock().view().registrar(&id).to_owned();
            let row = self.sim.row(&registrar, &id);
            if let Some((owner, epoch)) = owners.first() {
                let row = row.unwrap_or_else(|| panic!("no row at {registrar}; {}", story()));
                assert!(row.owner == *owner && row.epoch >= *epoch, "{row:?} at {registrar}; {}", story());
            }
        }
        assert!(self.sim.is_fully_announced(), "seed {seed}: {:?}", self.log);
    }
}

async fn join<F: Future + Unpin>(mut futures: Vec<F>) {
    std::future::poll_fn(|context| {
        futures.retain_mut(|future| std::pin::Pin::new(future).poll(context).is_pending());
        if futures.is_empty() { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn each_id_has_one_owner_after_any_history() {
    for seed in 1..=60 {
        let sim = Sim::start(&NAMES).await;
        *sim.net.jitter.lock() = seed * 0x9e37_79b9;
        let mut history =
            History { sim, random: 0x1234_5678_9abc_def1 ^ (seed << 20), isolated: None, log: Vec::new() };
        for _ in 0..60 {
            history.step().await;
        }
        history.heal().await;
        for name in NAMES {
            history.update_view(name);
            history.pause().await;
        }
        history.sim.settle().await;
        history.sim.settle().await;
        history.check(seed);
    }
}
