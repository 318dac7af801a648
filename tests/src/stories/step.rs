//! A story as a value and as text, with one step in each line.

use std::fmt;
use std::str::FromStr;

/// What happens to nodes and clients, in this order. Both have numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Story {
    /// Part of all client ids and topics, because the name of an id decides which node is its registrar.
    pub seed: u64,
    pub nodes: usize,
    /// Impossible steps are skipped, such as one of a client without a connection.
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Connect {
        client: usize,
        node: usize,
        /// 5.0 instead of 3.1.1.
        is_v5: bool,
        /// Resumes the session, and keeps it after the connection.
        is_persistent: bool,
    },
    Leave(usize),
    /// The client loses its connection.
    Abort(usize),
    /// The client subscribes and waits for SUBACK.
    Subscribe(usize, String, u8),
    /// The client unsubscribes and waits for UNSUBACK.
    Unsubscribe(usize, String),
    Publish {
        client: usize,
        topic: String,
        qos: u8,
        is_retained: bool,
        /// Waits for the acknowledgement, unless a fault may prevent it.
        is_awaited: bool,
    },
    Clear(usize, String),
    Cut(usize, usize),
    /// Messages from the first node no longer reach the second.
    Silence(usize, usize),
    /// Delays all messages between two nodes by this many milliseconds.
    Slow(usize, usize, u64),
    /// The node neither reaches the others nor hears them.
    Stall(usize),
    Heal,
    /// Waits until partitioned and dead nodes are declared down.
    AwaitDown,
    /// Restores all links, and waits until all nodes see each other.
    Settle,
    Kill(usize),
    Restart(usize),
}

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}\nnodes {}", self.seed, self.nodes)?;
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connect { client, node, is_v5, is_persistent } => {
                let (version, kind) = (if *is_v5 { "v5" } else { "v3" }, if *is_persistent { "kept" } else { "clean" });
                write!(f, "c{client} connects to n{node} {version} {kind}")
            }
            Self::Leave(client) => write!(f, "c{client} leaves"),
            Self::Abort(client) => write!(f, "c{client} tears"),
            Self::Subscribe(client, filter, qos) => write!(f, "c{client} subscribes {filter} {qos}"),
            Self::Unsubscribe(client, filter) => write!(f, "c{client} unsubscribes {filter}"),
            Self::Publish { client, topic, qos, is_retained, is_awaited } => {
                let verb = if *is_awaited { "publishes" } else { "sends" };
                write!(f, "c{client} {verb} {topic} {qos}{}", if *is_retained { " retained" } else { "" })
            }
            Self::Clear(client, topic) => write!(f, "c{client} clears {topic}"),
            Self::Cut(one, other) => write!(f, "cut n{one} n{other}"),
            Self::Silence(from, to) => write!(f, "silence n{from} n{to}"),
            Self::Slow(one, other, by) => write!(f, "slow n{one} n{other} {by}"),
            Self::Stall(node) => write!(f, "stall n{node}"),
            Self::Heal => f.write_str("heal"),
            Self::AwaitDown => f.write_str("outlast"),
            Self::Settle => f.write_str("settle"),
            Self::Kill(node) => write!(f, "kill n{node}"),
            Self::Restart(node) => write!(f, "restart n{node}"),
        }
    }
}

impl FromStr for Story {
    type Err = String;

    /// Lines that begin with `#` are comments.
    fn from_str(text: &str) -> Result<Self, String> {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let mut story = Self { seed: 1, nodes: 3, steps: vec![] };
        for line in lines {
            let not_a_number = |_| format!("not a number: {line}");
            match line.split_once(' ') {
                Some(("seed", seed)) => story.seed = seed.parse().map_err(not_a_number)?,
                Some(("nodes", count)) => story.nodes = count.parse().map_err(not_a_number)?,
                _ => story.steps.push(line.parse()?),
            }
        }
        Ok(story)
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(line: &str) -> Result<Self, String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let read = || -> Option<Self> {
            Some(match *words.as_slice() {
                ["heal"] => Self::Heal,
                ["outlast"] => Self::AwaitDown,
                ["settle"] => Self::Settle,
                ["cut", one, other] => Self::Cut(parse_index('n', one)?, parse_index('n', other)?),
                ["silence", from, to] => Self::Silence(parse_index('n', from)?, parse_index('n', to)?),
                ["slow", one, other, by] => {
                    Self::Slow(parse_index('n', one)?, parse_index('n', other)?, by.parse().ok()?)
                }
                ["stall", node] => Self::Stall(parse_index('n', node)?),
                ["kill", node] => Self::Kill(parse_index('n', node)?),
                ["restart", node] => Self::Restart(parse_index('n', node)?),
                [client, ref rest @ ..] => parse_client_step(parse_index('c', client)?, rest)?,
                [] => return None,
            })
        };
        read().ok_or_else(|| format!("not a step: {line}"))
    }
}

fn parse_client_step(client: usize, words: &[&str]) -> Option<Step> {
    Some(match *words {
        ["connects", "to", node, version, kind] => Step::Connect {
            client,
            node: parse_index('n', node)?,
            is_v5: version == "v5",
            is_persistent: kind == "kept",
        },
        ["leaves"] => Step::Leave(client),
        ["tears"] => Step::Abort(client),
        ["subscribes", filter, qos] => Step::Subscribe(client, filter.into(), qos.parse().ok()?),
        ["unsubscribes", filter] => Step::Unsubscribe(client, filter.into()),
        ["clears", topic] => Step::Clear(client, topic.into()),
        [verb @ ("publishes" | "sends"), topic, qos, ref retained @ ..] => Step::Publish {
            client,
            topic: topic.into(),
            qos: qos.parse().ok()?,
            is_retained: *retained == ["retained"],
            is_awaited: verb == "publishes",
        },
        _ => return None,
    })
}

fn parse_index(kind: char, word: &str) -> Option<usize> {
    word.strip_prefix(kind)?.parse().ok()
}
