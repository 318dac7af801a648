//! Reads the stores of all nodes, one after another. Repeats this for sessions that moved meanwhile, until none can be
//! missing.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::io::Write;
use std::time::{Duration, Instant};

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{ExportQuestion, Member, Nothing, Piece, Silent};
use proto::job_recording::{RECORDING_METRIC, RecordingStep};

use crate::api::{Api, QueryScope};
use crate::args::GlobalArgs;
use crate::failure::Failure;
use files::words::printable;

const VERSION: u32 = 2;
/// After the first round, reading all nodes takes milliseconds. Hardly any session moves in that time.
const MAX_ROUNDS: usize = 100;
/// A busy node must not fail a backup.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A pass is repeated if a node has lost its recording of moving jobs. Each pass adds the size of all data to the archive.
const MAX_PASSES: usize = 3;
/// Nodes end a recording after ten times as long.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);
/// The gauge of acknowledged messages that wait for another node, and so are in no store.
const BACKLOG_GAUGE: &str = "cluster.away.messages";
/// The part of these messages that is for live nodes.
const LIVE_BACKLOG_GAUGE: &str = "cluster.backlog.messages";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct ExportSummary {
    pub(crate) bytes: u64,
    pub(crate) nodes: Vec<String>,
}

pub(super) struct Exporter<'a> {
    global: &'a GlobalArgs,
    skip_down: bool,
    out: &'a mut dyn Write,
    err: &'a mut dyn Write,
    bytes: u64,
    parts: u32,
    /// By node: the position up to which it was read.
    cursors: BTreeMap<String, Vec<u8>>,
    /// The nodes read in the last round.
    nodes: Vec<String>,
    recording: Recording,
}

/// The nodes that record the jobs which move between the members of shared groups during a pass.
struct Recording {
    export: u64,
    nodes: BTreeSet<String>,
    /// What each node reported at the start. It changes with each move that the node cannot record.
    marks: BTreeMap<String, Vec<u8>>,
    renewed_at: Instant,
}

impl Recording {
    fn new() -> Self {
        Self {
            export: RandomState::new().hash_one(()),
            nodes: BTreeSet::new(),
            marks: BTreeMap::new(),
            renewed_at: Instant::now(),
        }
    }

    fn question(&self, step: RecordingStep) -> ExportQuestion {
        ExportQuestion { since: step.encode(self.export), version: VERSION, ..ExportQuestion::default() }
    }
}

#[derive(Default)]
struct PartProgress {
    cursor: Vec<u8>,
    is_unsettled: bool,
    lacks_data: bool,
}

impl<'a> Exporter<'a> {
    pub(super) fn new(global: &'a GlobalArgs, skip_down: bool, out: &'a mut dyn Write, err: &'a mut dyn Write) -> Self {
        let (cursors, nodes) = (BTreeMap::new(), Vec::new());
        Self { global, skip_down, out, err, bytes: 0, parts: 0, cursors, nodes, recording: Recording::new() }
    }

    pub(super) async fn run(mut self) -> Result<ExportSummary, Failure> {
        let one = match &self.global.node {
            Some(node) => Some(node.clone()),
            None => self.shared_store_node().await?,
        };
        if self.global.node.is_none() {
            self.await_backlogs().await?;
        }
        self.read_with_jobs(one).await?;
        self.write_identities().await?;
        Ok(ExportSummary { bytes: self.bytes, nodes: self.cursors.into_keys().collect() })
    }

    /// Waits until nodes that have just returned have the messages that were queued for them.
    async fn await_backlogs(&mut self) -> Result<(), Failure> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let is_any_down = self.members().await?.iter().any(|member| member.state == "down");
            let gauge = if is_any_down { LIVE_BACKLOG_GAUGE } else { BACKLOG_GAUGE };
            let backlogs = self.numbers(Question::Stats(Nothing {}), gauge).await?;
            let Some((node, count)) = backlogs.into_iter().find(|(_, count)| *count > 0) else { break };
            if Instant::now() < deadline {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            let node = printable(&node);
            if self.skip_down {
                writeln!(self.err, "left out {count} messages that {node} keeps for other nodes")?;
                break;
            }
            return Err(Failure::Failed(format!(
                "the archive would lack {count} messages that {node} keeps for other nodes: try again later, or leave \
                 them out with --skip-down"
            )));
        }
        Ok(())
    }

    async fn read_with_jobs(&mut self, only_node: Option<String>) -> Result<(), Failure> {
        for _ in 0..MAX_PASSES {
            self.cursors.clear();
            let may_have_jobs = self.start_recording().await?;
            let has_delayed = only_node.is_some() || self.write_delayed().await?;
            match &only_node {
                None => self.read_until_settled().await?,
                Some(node) => drop(self.read_round(std::slice::from_ref(node)).await?),
            }
            let has_missed_moves = self.has_missed_moves().await;
            if (self.write_jobs().await? || !may_have_jobs) && has_delayed && !has_missed_moves {
                return Ok(());
            }
        }
        Err(Failure::Failed(format!(
            "the archive would lack messages, because in each of {MAX_PASSES} attempts nodes restarted, sessions were \
             merged, or more than 256 MiB moved between the members of a shared group: try again later"
        )))
    }

    /// Returns whether the cluster may have a shared group.
    async fn start_recording(&mut self) -> Result<bool, Failure> {
        self.recording = Recording::new();
        self.recording.nodes = self.counts(RECORDING_METRIC).await?.into_keys().collect();
        let mut may_have_jobs = false;
        for node in &self.recording.nodes {
            let piece = self.ask_recorder(node, RecordingStep::Start).await;
            may_have_jobs |= piece.as_ref().is_none_or(|piece| !piece.is_without);
            self.recording.marks.extend(piece.map(|piece| (node.clone(), piece.mark)));
        }
        Ok(may_have_jobs)
    }

    /// Whether a node has taken superseded queues or delayed messages during this pass.
    async fn has_missed_moves(&self) -> bool {
        for (node, mark) in &self.recording.marks {
            if self.ask_recorder(node, RecordingStep::Renew).await.is_some_and(|piece| piece.mark != *mark) {
                return true;
            }
        }
        false
    }

    async fn renew_recording(&mut self) {
        if self.recording.renewed_at.elapsed() >= RENEWAL_INTERVAL {
            for node in &self.recording.nodes {
                self.ask_recorder(node, RecordingStep::Renew).await;
            }
            self.recording.renewed_at = Instant::now();
        }
    }

    /// `None` after a failure. The node then lacks the recording at the end of the pass.
    async fn ask_recorder(&self, node: &str, step: RecordingStep) -> Option<Piece> {
        let mut api = self.connect_to(node).await.ok()?;
        let question = Question::Export(self.recording.question(step));
        match api.ask_all(QueryScope::Cluster, question).await.ok()?.answers.pop()? {
            (_, Answer::Piece(piece)) => Some(piece),
            _ => None,
        }
    }

    /// Writes the jobs that the stored queues may lack. Returns whether every node has recorded during the whole pass.
    async fn write_jobs(&mut self) -> Result<bool, Failure> {
        let mut nodes = self.recording.nodes.clone();
        nodes.extend(self.counts(RECORDING_METRIC).await?.into_keys());
        let is_complete = self.write_step(nodes, RecordingStep::Finish).await?;
        self.recording.nodes.clear();
        Ok(is_complete)
    }

    /// Reads the delayed messages of all nodes before any session. One that falls due later could go to a session that has
    /// been read already. Returns whether every node has answered.
    async fn write_delayed(&mut self) -> Result<bool, Failure> {
        if self.recording.nodes.len() < 2 {
            return Ok(true); // each store begins with its own delayed messages
        }
        self.write_step(self.recording.nodes.clone(), RecordingStep::Delayed).await
    }

    /// Returns whether the answers of all nodes are complete.
    async fn write_step(&mut self, nodes: BTreeSet<String>, step: RecordingStep) -> Result<bool, Failure> {
        let mut is_complete = true;
        for node in nodes {
            let before = self.bytes;
            match self.write_part(&node, self.recording.question(step), true).await {
                Ok(part) => is_complete &= !part.is_unsettled,
                // The node may have stopped. The next pass decides whether the export can do without it.
                Err(Failure::Partial(_) | Failure::Unreachable(_) | Failure::NotFound(_)) if self.bytes == before => {
                    is_complete = false;
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(is_complete)
    }

    /// One unresponsive node fails the export, because an archive must be complete. So each node is asked separately.
    async fn connect_to(&self, node: &str) -> Result<Api, Failure> {
        let (node, timeout) = (Some(node.to_owned()), self.global.timeout.max(TIMEOUT));
        Api::connect(&GlobalArgs { node, timeout, ..self.global.clone() }).await
    }

    /// The connected node, if all nodes share one store. One node then reads everything, even if others are down.
    async fn shared_store_node(&self) -> Result<Option<String>, Failure> {
        let mut api = Api::connect(self.global).await?;
        let gathered = api.ask_all(QueryScope::Cluster, Question::Node(Nothing {})).await?;
        let is_shared = |answer: &Answer| match answer {
            Answer::Node(node) => node.store.as_ref().is_some_and(|store| store.is_shared),
            _ => false,
        };
        if gathered.answers.is_empty() || !gathered.answers.iter().all(|(_, answer)| is_shared(answer)) {
            return Ok(None);
        }
        let own = self.members().await?.into_iter().find(|member| member.is_self);
        Ok(own.map(|member| member.name))
    }

    async fn members(&self) -> Result<Vec<Member>, Failure> {
        match Api::connect(self.global).await?.ask_local(Question::Members(Nothing {})).await? {
            Answer::Members(members) => Ok(members.members),
            _ => Err(Failure::unexpected()),
        }
    }

    /// The members to read. Fails if a member is down and may have sessions, unless `skip_down` is set.
    async fn live_members(&mut self, is_first: bool) -> Result<Vec<String>, Failure> {
        let mut members = self.members().await?;
        // A node that has left stays in the list for some seconds.
        members.retain(|member| member.is_self || member.state != "leaving");
        let is_there = |member: &Member| member.is_self || member.state == "up";
        let (there, absent): (Vec<_>, Vec<_>) = members.into_iter().partition(is_there);
        let (empty, absent): (Vec<_>, Vec<_>) = absent.into_iter().partition(|member| member.is_empty);
        for member in empty.iter().filter(|_| is_first) {
            let name = printable(&member.name);
            writeln!(self.err, "left out {name}, which was stopped without sessions or has failed over")?;
        }
        if !absent.is_empty() && !self.skip_down {
            let silent = absent.into_iter().map(|member| Silent {
                reason: format!(
                    "it is {}: start it, or leave out its sessions with --skip-down. If it is gone for good, run \
                     `brokerctl cluster force-leave {}`, which gives up its sessions that have no replica",
                    member.state, member.name
                ),
                node: member.name,
                refused: false,
            });
            return Err(Failure::Partial(silent.collect()));
        }
        for member in absent.iter().filter(|_| is_first) {
            writeln!(self.err, "left out {}, which is {}", printable(&member.name), printable(&member.state))?;
        }
        Ok(there.into_iter().map(|member| member.name).collect())
    }

    /// Reads all nodes, then whatever moved to them meanwhile, until no session moves between two rounds.
    async fn read_until_settled(&mut self) -> Result<(), Failure> {
        for look in 0..MAX_ROUNDS {
            let nodes = self.live_members(look == 0).await?;
            if self.read_round(&nodes).await? {
                return Ok(());
            }
        }
        Err(Failure::Failed("sessions move between nodes faster than they can be read: try again later".into()))
    }

    /// Returns whether no session can have been missed since the previous round.
    async fn read_round(&mut self, nodes: &[String]) -> Result<bool, Failure> {
        let mut is_settled = true;
        nodes.clone_into(&mut self.nodes);
        for node in nodes {
            let known = self.cursors.get(node).cloned();
            let (is_new, since) = (known.is_none(), known.unwrap_or_default());
            let question = ExportQuestion { since, ..ExportQuestion::default() };
            let part = self.write_part(node, question, true).await?;
            is_settled &= !is_new && !part.is_unsettled;
            self.cursors.insert(node.clone(), part.cursor);
        }
        Ok(is_settled)
    }

    async fn counts(&self, metric: &str) -> Result<BTreeMap<String, u64>, Failure> {
        self.numbers(Question::Metrics(Nothing {}), metric).await
    }

    /// One number of each node that has it.
    async fn numbers(&self, question: Question, metric: &str) -> Result<BTreeMap<String, u64>, Failure> {
        let gathered = Api::connect(self.global).await?.ask_all(QueryScope::Cluster, question).await?;
        let count = |answer: &Answer| match answer {
            Answer::Numbers(numbers) => numbers.numbers.iter().find(|number| number.name == metric).map(|it| it.value),
            _ => None,
        };
        Ok(gathered.answers.iter().filter_map(|(node, answer)| Some((node.clone(), count(answer)?))).collect())
    }

    /// Writes the last part: the table of identities, which all nodes share.
    async fn write_identities(&mut self) -> Result<(), Failure> {
        let mut nodes = self.nodes.clone();
        while let Some(node) = nodes.pop() {
            let question = ExportQuestion { identities: true, ..ExportQuestion::default() };
            if !self.write_part(&node, question, nodes.is_empty()).await?.lacks_data {
                break;
            }
        }
        Ok(())
    }

    /// Writes a node's part. If the node lacks the requested data, writes its answer only if no other node is left to
    /// ask.
    async fn write_part(
        &mut self,
        node: &str,
        question: ExportQuestion,
        is_last: bool,
    ) -> Result<PartProgress, Failure> {
        let question = ExportQuestion { part: self.parts + 1, version: VERSION, ..question };
        let mut api = self.connect_to(node).await?;
        let mut answers = api.ask(QueryScope::Cluster, Question::Export(question), 0).await?;
        let (mut part, before) = (PartProgress::default(), self.bytes);
        while let Some((_, answer)) = answers.next().await? {
            let Some(Answer::Piece(Piece { bytes, mark, is_unsettled, is_without })) = answer.answer else {
                return Err(Failure::unexpected());
            };
            part.is_unsettled |= is_unsettled;
            part.lacks_data |= is_without;
            if is_without && !is_last {
                continue;
            }
            part.cursor.extend(mark);
            self.out.write_all(&bytes).map_err(|error| cannot_write(&error))?;
            self.bytes += bytes.len() as u64;
            self.renew_recording().await;
        }
        answers.ensure_complete()?;
        self.parts += u32::from(self.bytes > before);
        Ok(part)
    }
}

fn cannot_write(error: &std::io::Error) -> Failure {
    Failure::Failed(format!("cannot write the archive: {error}"))
}
