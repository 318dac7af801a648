//! The task that updates the view of the members and publishes route heads at a limited rate. Never waits for a peer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chitchat::ChitchatHandle;
use platform::watch;
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use super::greeting::{self, Greetings};
use super::member::{self, KEY_ROUTES, Members, RouteHead};
use super::probes::Probes;

/// The interval is long, because the links report route changes sooner than gossip.
const ROUTE_HEAD_INTERVAL: Duration = Duration::from_secs(1);
/// Each new head goes to every node, so larger clusters publish heads much less often.
const SMALL_CLUSTER: u32 = 8;
const PUSH_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Driver {
    pub(super) chitchat: Arc<ChitchatHandle>,
    pub(super) probes: Arc<Probes>,
    /// A key of some node has changed.
    pub(super) changed: Arc<Notify>,
    pub(super) push: Arc<Notify>,
    pub(super) head: watch::Receiver<RouteHead>,
    pub(super) members: watch::Sender<Members>,
    pub(super) unusable: watch::Sender<member::InvalidMembers>,
    pub(super) interval: Duration,
    pub(super) keys: Arc<AtomicU64>,
    pub(super) greetings: Greetings,
    /// The checksum of the last view.
    pub(super) last_checksum: Option<u64>,
}

impl Driver {
    /// Ends when its `Gossip` is dropped.
    pub(super) async fn run(mut self) {
        // chitchat reports neither deaths nor forgotten nodes, so check for them every round.
        let mut round = interval(self.interval);
        round.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut head, mut push) = (Throttle::new(ROUTE_HEAD_INTERVAL), Throttle::new(PUSH_INTERVAL));
        let mut greeting = Throttle::new(greeting::INTERVAL);
        loop {
            if self.greetings.has_pending() {
                greeting.request();
            }
            tokio::select! {
                _ = round.tick() => self.refresh_members().await,
                () = self.changed.notified() => self.refresh_members().await,
                () = self.push.notified() => push.request(),
                changed = self.head.changed() => match changed {
                    Ok(()) => head.request(),
                    Err(_) => return,
                },
                () = head.due() => {
                    let members = u32::try_from(self.members.borrow().len()).unwrap_or(u32::MAX);
                    head.gap = ROUTE_HEAD_INTERVAL.saturating_mul((members / SMALL_CLUSTER).saturating_pow(2).max(1));
                    head.done();
                    self.publish_route_head().await;
                }
                () = greeting.due() => {
                    greeting.done();
                    self.refresh_members().await; // heartbeats cause no change
                    self.contact_new_nodes();
                }
                () = push.due() => {
                    push.done();
                    self.push_to_all();
                }
            }
        }
    }

    pub(super) async fn refresh_members(&mut self) {
        let last_checksum = &mut self.last_checksum;
        let look = |chitchat: &mut chitchat::Chitchat| {
            let checksum = member::checksum(chitchat);
            (last_checksum.replace(checksum) != Some(checksum))
                .then(|| (member::parse_members(chitchat), member::key_count(chitchat)))
        };
        let Some(((members, unusable), keys)) = self.chitchat.with_chitchat(look).await else { return };
        self.keys.store(keys, Ordering::Relaxed);
        if *self.unusable.borrow() != unusable {
            for (name, why) in &unusable {
                tracing::warn!(node = name, why, "ignored a node that announces invalid data");
            }
            self.unusable.send_replace(unusable);
        }
        self.greetings.update(&members);
        let alive = members.values().filter(|member| member.alive).map(|member| member.address);
        self.probes.suppressor.lock().set_alive(alive);
        self.members.send_if_modified(|known| {
            let is_changed = **known != members;
            if is_changed {
                *known = Arc::new(members);
            }
            is_changed
        });
    }

    async fn publish_route_head(&mut self) {
        let head = *self.head.borrow_and_update();
        self.chitchat.with_chitchat(|chitchat| chitchat.self_node_state().set(KEY_ROUTES, head)).await;
    }

    fn contact_new_nodes(&mut self) {
        let members = self.members.borrow().clone();
        for address in self.greetings.next(&members) {
            // Fails only if chitchat's task has ended, which `Gossip::failed` reports.
            let _ = self.chitchat.gossip(address);
        }
    }

    fn push_to_all(&self) {
        self.probes.suppressor.lock().record_push(Instant::now());
        let own = self.chitchat.chitchat_id();
        let members = self.members.borrow().clone();
        for member in members.values().filter(|member| member.alive && *member.name != *own.node_id) {
            // Fails only if chitchat's task has ended, which `Gossip::failed` reports.
            let _ = self.chitchat.gossip(member.address);
        }
    }
}

/// Runs a requested action soon, but at most once per `gap`.
struct Throttle {
    gap: Duration,
    not_before: Instant,
    is_requested: bool,
}

impl Throttle {
    fn new(gap: Duration) -> Self {
        Self { gap, not_before: Instant::now(), is_requested: false }
    }
    const fn request(&mut self) {
        self.is_requested = true;
    }
    async fn due(&self) {
        if self.is_requested {
            sleep_until(self.not_before).await;
        } else {
            std::future::pending().await
        }
    }
    fn done(&mut self) {
        self.is_requested = false;
        self.not_before = Instant::now() + self.gap;
    }
}
