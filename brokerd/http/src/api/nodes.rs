use brokerd_cluster::{Member, MemberState};
use proto::admin::Nothing;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use serde::Serialize;

use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::node::{Node, Target};

#[derive(Default, Serialize)]
struct Row {
    node: String,
    node_status: &'static str,
    version: String,
    /// EMQX's exporter requires this value. For others, it requests the licence.
    edition: &'static str,
    role: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    uptime: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    connections: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    live_connections: Option<u64>,
    /// The load averages of the machine for 1, 5 and 15 minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    load1: Option<f32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    load5: Option<f32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    load15: Option<f32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_fds: Option<u64>,
    /// For example `163.84M`.
    #[serde(skip_serializing_if = "Option::is_none")]
    memory_used: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    memory_total: Option<String>,
}

fn format_size(bytes: u64) -> String {
    let units = [(30, "G"), (20, "M"), (10, "K")];
    let unit = units.into_iter().find(|(bits, _)| bytes >> bits > 0);
    let Some((bits, unit)) = unit else { return bytes.to_string() };
    format!("{:.2}{unit}", bytes as f64 / f64::from(1_u32 << bits))
}

pub(super) fn is_running(member: &Member) -> bool {
    member.is_self || matches!(member.state, MemberState::Up | MemberState::Leaving)
}

impl Row {
    fn new(member: Member) -> Self {
        Self {
            node_status: if is_running(&member) { "running" } else { "stopped" },
            node: member.name,
            version: member.version,
            edition: "Opensource",
            role: "core",
            ..Self::default()
        }
    }
}

pub(super) async fn list(node: &Node, _: &Call) -> Result<Answer, ApiError> {
    rows(node, Target::All).await.map(|rows| answer::ok(&rows))
}

pub(super) async fn get(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let name = call.path_arg();
    let Some(member) = node.asker.members().into_iter().find(|member| member.name == name) else {
        return Err(ApiError::not_found("NOT_FOUND", format!("no member is called `{}`", excerpt(name))));
    };
    let row = Row::new(member);
    if row.node_status == "stopped" {
        return Ok(answer::ok(&row));
    }
    let row = rows(node, Target::One(name)).await?.into_iter().find(|row| row.node == name);
    Ok(answer::ok(&row))
}

/// The members, with data from those that are up. Fails if one of them does not answer.
async fn rows(node: &Node, whom: Target<'_>) -> Result<Vec<Row>, ApiError> {
    let mut rows: Vec<Row> = node.asker.members().into_iter().map(Row::new).collect();
    for question in [Question::Node(Nothing {}), Question::Count(Nothing {}), Question::Stats(Nothing {})] {
        for (name, said) in node.ask(question, whom).await? {
            let Some(row) = rows.iter_mut().find(|row| row.node == name) else { continue };
            match said {
                Reply::Node(info) => {
                    row.uptime = Some(info.now.saturating_sub(info.started_at));
                    let load = |at: usize| info.load.get(at).copied();
                    (row.load1, row.load5, row.load15) = (load(0), load(1), load(2));
                    row.max_fds = Some(info.max_files).filter(|most| *most > 0);
                }
                Reply::Count(count) => {
                    (row.connections, row.live_connections) = (Some(count.total), Some(count.connected));
                }
                Reply::Numbers(numbers) => {
                    let of =
                        |name: &str| numbers.numbers.iter().find(|it| it.name == name).map(|it| format_size(it.value));
                    (row.memory_used, row.memory_total) = (of("memory.used.bytes"), of("memory.limit.bytes"));
                }
                _ => {}
            }
        }
    }
    Ok(rows)
}

#[test]
fn sizes_use_suitable_units() {
    assert_eq!(
        [format_size(0), format_size(1536), format_size(171_798_692), format_size(34_359_738_368)],
        ["0", "1.50K", "163.84M", "32.00G"]
    );
}
