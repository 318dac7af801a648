//! `brokerctl topics watch`: the topics that are being published, with their rates and last values.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{Silent, TopicSample, TopicSamples, WatchQuestion};
use serde_json::{Value, json};
use sparkplug::{Decoded, NodeViews};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::api::{Api, QueryScope, ensure_complete};
use crate::args::{Format, duration, topic_filter};
use crate::command::top::terminal::Terminal;
use crate::failure::Failure;
use crate::output::json;
use crate::session::CommandContext;
use crate::table::{self, Layout};
use crate::{payload, sparkplug_views};
use files::words::printable;

const READ_INTERVAL: Duration = Duration::from_secs(1);
/// Short, so that an unresponsive node does not make the watch expire on the other nodes.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const DEFAULT_TIME: Duration = Duration::from_secs(5);
const MAX_TOPICS: usize = 10_000;

#[derive(Debug, clap::Args)]
pub(crate) struct Watch {
    /// Topic filter
    #[arg(default_value = "#", value_parser = parse_filter)]
    filter: String,
    /// Watch for this long, then print the result [default without a terminal: 5s]
    #[arg(long = "for", value_name = "TIME", value_parser = duration)]
    lasts: Option<Duration>,
}

fn parse_filter(text: &str) -> Result<String, &'static str> {
    if text.starts_with("$share/") {
        return Err("no topic begins with $share/: leave out $share/GROUP/");
    }
    topic_filter(text)
}

/// The sum of all reads.
#[derive(Default)]
struct Totals {
    topics: BTreeMap<String, TopicSample>,
    /// The last messages of the Sparkplug topics among them.
    decoded: BTreeMap<String, Decoded>,
    omitted: u64,
    is_estimate: bool,
    /// The nodes that missed a read.
    unresponsive: Vec<Silent>,
}

impl Watch {
    pub(super) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let mut api = Api::connect(&session.global).await?;
        api.lower_timeout(READ_TIMEOUT);
        let watch = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), std::process::id());
        let (question, mut seen) = (WatchQuestion { watch, filter: self.filter, is_end: false }, Totals::default());
        seen.read(&mut api, &question).await?;
        if session.is_terminal && self.lasts.is_none() && session.global.output == Format::Table {
            seen.run_live(session, &mut api, &question).await?;
        } else {
            let (start, lasts) = (Instant::now(), self.lasts.unwrap_or(DEFAULT_TIME));
            while start.elapsed() < lasts {
                sleep_until((Instant::now() + READ_INTERVAL).min(start + lasts)).await;
                seen.read(&mut api, &question).await?;
            }
            let seconds = start.elapsed().as_secs_f64();
            seen.topics.values_mut().for_each(|sample| sample.rate = sample.messages as f64 / seconds);
            seen.print(session)?;
        }
        // Otherwise the nodes end the watch a few seconds later.
        let _ = api
            .ask_all_with_new_timeout(
                QueryScope::Cluster,
                Question::WatchTopics(WatchQuestion { is_end: true, ..question }),
            )
            .await;
        ensure_complete(seen.unresponsive)
    }
}

impl Totals {
    /// Afterwards, the rates are those since the previous read.
    async fn read(&mut self, api: &mut Api, question: &WatchQuestion) -> Result<(), Failure> {
        let gathered =
            api.ask_all_with_new_timeout(QueryScope::Cluster, Question::WatchTopics(question.clone())).await?;
        if gathered.answers.is_empty() {
            return gathered.ensure_accepted();
        }
        for silent in gathered.unresponsive_nodes() {
            self.unresponsive.retain(|known| known.node != silent.node);
            self.unresponsive.push(silent.clone());
        }
        let views = sparkplug_views::of_samples(api, question.watch, &gathered.answers).await;
        let of_node = |(_, answer)| if let Answer::TopicSamples(samples) = answer { Some(samples) } else { None };
        self.add(gathered.answers.into_iter().filter_map(of_node).sum(), &views);
        Ok(())
    }

    fn add(&mut self, TopicSamples { rows, omitted, is_estimate }: TopicSamples, views: &NodeViews) {
        self.topics.values_mut().for_each(|sample| sample.rate = 0.0);
        (self.omitted, self.is_estimate) = (self.omitted + omitted, self.is_estimate || is_estimate);
        for row in rows {
            if self.topics.len() < MAX_TOPICS || self.topics.contains_key(row.topic()) {
                let total = self.topics.entry(row.topic().to_owned()).or_default();
                total.add(row);
                if let Some(last) = &total.last
                    && let Some(decoded) = views.decode(&last.topic, &last.payload, last.size)
                {
                    self.decoded.insert(last.topic.clone(), decoded);
                }
            } else {
                self.omitted += row.messages;
            }
        }
    }

    async fn run_live(
        &mut self,
        session: &mut CommandContext<'_>,
        api: &mut Api,
        question: &WatchQuestion,
    ) -> Result<(), Failure> {
        let layout = Layout { has_header: true, ..session.layout() };
        let mut terminal = Terminal::enter(session.out)?;
        let (mut by_rate, mut next) = (false, Instant::now() + READ_INTERVAL);
        loop {
            let (mut drawn, filter) = (Vec::new(), printable(&question.filter));
            writeln!(drawn, "{filter}   topics: {}   sort: (t)opic (r)ate   (q)uit", self.topics.len())?;
            self.print_notes(&mut drawn)?;
            self.unresponsive
                .iter()
                .try_for_each(|silent| writeln!(drawn, "{} has missed a read.", printable(&silent.node)))?;
            let mut rows: Vec<&TopicSample> = self.topics.values().collect();
            if by_rate {
                rows.sort_by(|a, b| b.rate.total_cmp(&a.rate));
            }
            print_table(rows.into_iter().take(crate::terminal::size().1), &self.decoded, layout, &mut drawn)?;
            terminal.show(&drawn)?;
            match timeout_at(next, terminal.key()).await {
                Ok(None | Some(b'q' | 0x03 | 0x04)) => return Ok(()),
                Ok(Some(key)) => by_rate = key == b'r',
                Err(_) => {
                    self.read(api, question).await?;
                    next = Instant::now() + READ_INTERVAL;
                }
            }
        }
    }

    fn print_notes(&self, out: &mut dyn Write) -> Result<(), Failure> {
        if self.is_estimate {
            writeln!(out, "The numbers are estimates, and rare topics may be missing: narrow the filter.")?;
        }
        if self.omitted > 0 {
            writeln!(out, "{} messages of further topics are left out: narrow the filter.", self.omitted)?;
        }
        Ok(())
    }

    fn print(&self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        if session.global.output == Format::Json {
            let topics = Vec::from_iter(self.topics.values().map(|it| to_json(it, self.decoded.get(it.topic()))));
            let document = json!({ "topics": topics, "omitted": self.omitted, "estimated": self.is_estimate });
            return json(session.out, &document);
        }
        print_table(self.topics.values(), &self.decoded, session.layout(), session.out)?;
        if self.topics.is_empty() {
            writeln!(session.err, "Nothing was published. `brokerctl retainer topics` lists retained messages.")?;
        }
        self.print_notes(session.err)
    }
}

fn to_json(sample: &TopicSample, decoded: Option<&Decoded>) -> Value {
    let last = sample.last.clone().unwrap_or_default();
    let (name, payload) = payload::json_field(&last.payload, last.size > last.payload.len() as u64);
    let mut object = json!({
        "topic": last.topic,
        "messages": sample.messages,
        "rate": sample.rate,
        "at": last.at,
        "qos": last.qos,
        "retain": last.retain,
        "size": last.size,
        "truncated": last.size > last.payload.len() as u64,
        name: payload,
    });
    decoded.iter().for_each(|decoded| decoded.add_to(&mut object));
    object
}

fn print_table<'a>(
    rows: impl Iterator<Item = &'a TopicSample>,
    decoded: &BTreeMap<String, Decoded>,
    layout: Layout,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let mut table = table::Writer::new(out, &["TOPIC", "PER_SECOND", "MESSAGES", "LAST_VALUE"], layout);
    for (row, last) in rows.filter_map(|row| Some((row, row.last.as_ref()?))) {
        let raw = || payload::line(&last.payload, last.size > last.payload.len() as u64);
        let value = decoded.get(&last.topic).map_or_else(raw, Decoded::line);
        table.push(vec![last.topic.clone(), format!("{:.1}", row.rate), row.messages.to_string(), value])?;
    }
    table.flush()
}
