//! `[history.NAME]`: the messages that the cluster records for its operators.

use std::time::Duration;

use super::notation::{NAME_HINT, is_safe_dir_name};
use super::reader::Reader;

/// A search reads a page of each history at once.
const MAX_HISTORIES: usize = 16;
/// Each published message is compared with every filter.
const MAX_FILTERS: usize = 64;
const MAX_FILTER_LEN: usize = 1024;
const TOPIC_HINT: &str = "a list of 1 to 64 topic filters of at most 1024 bytes, as in [\"sensors/#\"]";
/// These are no topics that all nodes route.
const RESERVED_LEVELS: [&str; 7] = ["$share", "$queue", "$exclusive", "$delayed", "$SYS", "$rule", "$bridge"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    pub name: String,
    pub filters: Vec<String>,
    pub keep: Duration,
    pub max_bytes: u64,
}

pub(super) fn read(r: &mut Reader) -> Vec<History> {
    let names = r.named_tables("history", "history", "topic", MAX_HISTORIES);
    names.into_iter().map(|name| read_history(r, name)).collect()
}

fn read_history(r: &mut Reader, name: String) -> History {
    let section = format!("history.{name}");
    r.section(&section);
    if !is_safe_dir_name(&name) {
        r.refuse(&section, format!("invalid history name: expected {NAME_HINT}"));
    }
    let (key, seconds) = (|key: &str| format!("{section}.{key}"), Duration::from_secs);
    History {
        filters: read_filters(r, &key("topic")),
        keep: r.duration(&key("keep"), seconds(3600), seconds(1)..=seconds(3650 * 86_400)),
        max_bytes: r.size(&key("max_bytes"), 256 << 20, 64 << 10..=64 << 30),
        name,
    }
}

fn read_filters(r: &mut Reader, key: &str) -> Vec<String> {
    let parse = |text: &str| (mqtt::topic::valid_filter(text) && text.len() <= MAX_FILTER_LEN).then(|| text.to_owned());
    let problems = r.problem_count();
    let filters = r.list(key, TOPIC_HINT, parse);
    let reserved = filters.iter().filter_map(|it| it.split('/').next()).find(|level| RESERVED_LEVELS.contains(level));
    r.require(key, TOPIC_HINT);
    if r.problem_count() == problems && !(1..=MAX_FILTERS).contains(&filters.len()) {
        r.refuse(key, format!("expected {TOPIC_HINT}"));
    } else if let Some(level) = reserved {
        r.refuse(key, format!("a history cannot record `{level}`: write the topics that subscribers receive"));
    }
    filters
}
