//! Sends this node's stored sessions to the node that holds their copy, and chooses that node. A holder stays as long as it is
//! up, because every new copy sends everything again.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use proto::peer::{CopyPart, CopyTaken};
use store::{Outgoing, Piece, Store};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::alarms::{Board, Description, Found};
use crate::cluster::{Cluster, Member};
use crate::registry::Elsewhere;
use crate::time::NodeClock;

/// How long a holder may take for one part.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);
/// While several publishers wait, a part takes at least this time, so that it has the changes of more of them. A part costs the two
/// nodes as much as ten messages.
const GATHERING: Duration = Duration::from_millis(1);
/// The pause before a part is sent again.
const GAP: Duration = Duration::from_millis(50);
/// How long a node is passed over that takes no copy: at first the shorter time, because it may only be busy. Then twice as long each
/// time, because it has an earlier version, other settings or no room.
const UNFIT: std::ops::RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(60);
/// Sessions may be without a copy for this time before an alarm: a new copy takes a while.
const LONG: Duration = Duration::from_secs(30);
/// A node that refuses the first part for this time takes none. Its link may still have to open.
const REFUSING: Duration = Duration::from_secs(5);
/// The same for a node that does not answer, because it is busy. A new copy elsewhere would begin anew, and make more work.
const BUSY: Duration = Duration::from_secs(30);

const FULL: &str = "cannot write it: free some space on its disk, and read its log";
const REFUSES: &str = "accepts no replica: it needs this version and `persistence.replicas = 1`";
const IS_SILENT: &str = "does not answer: check its load";

/// Why a copy ended.
enum Ended {
    /// The holder is down.
    Gone,
    /// The holder takes no copies, for this reason.
    Unfit(&'static str),
    /// The holder lacks a part.
    Missing,
}

/// A node that takes no copies.
struct Unfit {
    until: Instant,
    pause: Duration,
    why: &'static str,
}

pub(super) struct Sender {
    pub(super) store: Arc<Store>,
    pub(super) cluster: Cluster,
    pub(super) time: NodeClock,
    pub(super) alarms: Arc<Board>,
}

impl Sender {
    pub(super) async fn run(self, stop: CancellationToken) {
        let Some(copies) = self.store.copies().cloned() else { return };
        let _ = stop.run_until_cancelled(self.send(&copies)).await;
        copies.stop(); // the rest of the stop waits for no holder
    }

    async fn send(&self, copies: &Outgoing) {
        let mut unfit: HashMap<String, Unfit> = HashMap::new();
        let mut number = 0;
        loop {
            unfit.retain(|_, known| Instant::now() < known.until + *UNFIT.end());
            let Some(holder) = self.holder(&unfit) else {
                copies.stop();
                self.report(copies, Some(why_nobody(&unfit)));
                sleep(PATIENCE / 10).await;
                continue;
            };
            number = self.time.read().wall.max(number + 1); // no earlier process of this node had this number
            copies.start();
            let again = unfit.get(&holder).map(|_| why_nobody(&unfit));
            self.report(copies, Some(again.unwrap_or_else(|| format!("the replica is being sent to `{holder}`"))));
            tracing::info!(holder, "copying the sessions of this node to their replica");
            match self.copy(copies, &holder, number).await {
                Ended::Missing => drop(unfit.remove(&holder)),
                Ended::Gone => {
                    copies.stop();
                    unfit.remove(&holder);
                    tracing::warn!(holder, "the node with the replica of this node's sessions is down");
                }
                Ended::Unfit(why) => {
                    copies.stop();
                    tracing::warn!(holder, why, "a node accepts no replica of this node's sessions");
                    let pause = unfit.get(&holder).map_or(*UNFIT.start(), |known| (known.pause * 2).min(*UNFIT.end()));
                    unfit.insert(holder, Unfit { until: Instant::now() + pause, pause, why });
                }
            }
        }
    }

    /// The node that is to hold the copy: the same one each time, unless it is unfit. A node with this node's IP
    /// address would fail with the same machine, and comes last.
    fn holder(&self, unfit: &HashMap<String, Unfit>) -> Option<String> {
        let (claims, now) = (self.cluster.claims(), Instant::now());
        let is_fit =
            |node: &String| unfit.get(node).is_none_or(|known| known.until <= now) && !self.cluster.has_ended(node);
        let members = self.cluster.members();
        let ip = |member: &Member| member.address.parse::<SocketAddr>().ok().map(|address| address.ip());
        let own = members.iter().find(|member| member.is_self).and_then(ip);
        let is_beside = |node: &String| members.iter().any(|member| member.name == *node && ip(member) == own);
        claims.deputy().into_iter().chain(Elsewhere::others(&*claims)).filter(is_fit).min_by_key(is_beside)
    }

    /// Says why the sessions have no copy, and raises an alarm if that lasts. A cluster of one node needs none.
    fn report(&self, copies: &Outgoing, why: Option<String>) {
        let why = why.filter(|_| self.cluster.members().len() > 1);
        let alarm = |why| {
            let what = Description::new(
                format!("no other node has a replica of this node's sessions: {why}"),
                "The sessions end if this node is lost. Start another node, or fix the cause.",
            );
            Found::warning("no_copy", "sessions", what, "brokerctl cluster status").after(LONG)
        };
        self.alarms.report("copies", why.iter().map(alarm).collect(), std::time::Instant::now());
        copies.explain(why.unwrap_or_default());
    }

    async fn copy(&self, copies: &Outgoing, holder: &str, number: u64) -> Ended {
        let mut telling = JoinSet::new(); // ends with this copy
        let mut sent = 0;
        let mut lost = pin!(self.lost(holder));
        loop {
            let piece = tokio::select! {
                piece = copies.next() => piece,
                ended = &mut lost => return ended,
            };
            if piece.at < sent {
                return Ended::Missing; // the store failed, and began the copy anew
            }
            sent = piece.at + piece.rows.len() as u64;
            let begun = Instant::now();
            let up_to = match self.send_piece(holder, number, &piece).await {
                Ok(up_to) => up_to,
                Err(ended) => return ended,
            };
            let replies = copies.acked(up_to);
            if replies > 1 && !piece.rows.is_empty() {
                sleep_until(begun + GATHERING).await;
            }
            if piece.is_whole {
                self.report(copies, None);
                let members =
                    self.cluster.members().into_iter().filter(|member| !member.is_self && member.name != holder);
                members.for_each(|member| {
                    drop(telling.spawn(crate::boxed(is_elsewhere(self.cluster.clone(), member.name))))
                });
            }
        }
    }

    /// Completes when the holder has lost the copy. Without changes to send, this node would not notice it.
    async fn lost(&self, holder: &str) -> Ended {
        let mut looks = self.cluster.looks();
        let generation = self.cluster.generation(holder);
        while looks.changed().await.is_ok() {
            if self.cluster.generation(holder) != generation {
                return Ended::Missing;
            }
            if self.is_gone(holder) {
                return Ended::Gone;
            }
        }
        std::future::pending().await // the cluster has stopped
    }

    /// Whether a node is down. Its copy has ended with its process.
    fn is_gone(&self, holder: &str) -> bool {
        let is_up = || Elsewhere::others(&*self.cluster.claims()).iter().any(|node| node == holder);
        self.cluster.has_ended(holder) || !is_up()
    }

    /// Sends a piece until the holder has it. The holder may be restarting, or its link may be cut.
    async fn send_piece(&self, holder: &str, number: u64, piece: &Piece) -> Result<u64, Ended> {
        let begun = Instant::now();
        let part = CopyPart {
            copy: number,
            at: piece.at,
            rows: piece.rows.clone(),
            ends: piece.ends,
            whole: piece.is_whole,
            wall: self.time.read().wall,
            elsewhere: false,
        };
        let part = Bytes::from(part.encode_to_vec());
        loop {
            let asked = Instant::now();
            let answer = self.cluster.send_copy(holder, part.clone(), PATIENCE).await;
            match answer.ok().and_then(|answer| CopyTaken::decode(answer).ok()) {
                Some(CopyTaken { full: true, .. }) => return Err(Ended::Unfit(FULL)),
                Some(CopyTaken { missing: true, .. }) => return Err(Ended::Missing),
                Some(taken) => return Ok(taken.up_to),
                None => {}
            }
            if self.is_gone(holder) {
                return Err(Ended::Gone);
            }
            let (most, why) = if asked.elapsed() < PATIENCE / 2 { (REFUSING, REFUSES) } else { (BUSY, IS_SILENT) };
            if piece.at == 0 && begun.elapsed() > most {
                return Err(Ended::Unfit(why));
            }
            sleep(GAP).await;
        }
    }
}

/// Names the first of the nodes that take no copy.
fn why_nobody(unfit: &HashMap<String, Unfit>) -> String {
    match unfit.iter().min_by_key(|(node, _)| *node) {
        Some((node, Unfit { why, .. })) => format!("`{node}` {why}"),
        None => "no other node is up".to_owned(),
    }
}

/// Lets a node delete an earlier copy, as soon as it can be reached. It would bring back an old state of the sessions.
async fn is_elsewhere(cluster: Cluster, node: String) {
    let part = Bytes::from(CopyPart { elsewhere: true, ..CopyPart::default() }.encode_to_vec());
    while cluster.send_copy(&node, part.clone(), PATIENCE).await.is_err() {
        sleep(PATIENCE).await;
    }
}
