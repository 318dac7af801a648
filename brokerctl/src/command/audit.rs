use clap::Subcommand;
use proto::admin::node_question::Question;
use proto::lists::AUDIT;

use super::tenants::hints::print_id_hint;
use crate::failure::Failure;
use crate::lists::{self, ListOptions, ListQuery};
use crate::session::CommandContext;
use crate::time::{parse_moment, rfc3339};

/// Show who changed what, and from where
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl audit list --since 1h
  brokerctl audit list --filter who=anna --limit 20
  brokerctl audit list --filter subject=sensor-17")]
pub(crate) enum Audit {
    /// List changes on all nodes, newest first
    ///
    /// The list contains changes made through brokerctl, the HTTP API and the dashboard. It
    /// contains neither secrets nor payloads. Each node keeps its own audit log, up to 80
    /// MiB, in the `audit` directory under node.data_dir.
    ///
    /// `--filter subject=NAME` finds every change to a user, including imports and bulk changes.
    /// This filter's index takes up to 80 MiB more.
    #[command(after_help = lists::help(&AUDIT, "Examples:
  brokerctl audit list --since 1h
  brokerctl audit list --filter subject=sensor-17
  brokerctl audit list --filter done=false --filter 'action=users*'
  brokerctl -o json audit list --since 7d --node n1"))]
    List {
        /// Show no earlier changes: a duration before now, such as 24h, or a time, such as 2030-01-31T18:00Z
        #[arg(long, value_name = "TIME", value_parser = parse_moment, help_heading = "List options")]
        since: Option<u64>,
        #[command(flatten)]
        selection: Box<ListOptions>,
    },
}

impl Audit {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let Self::List { since, selection } = self;
        let mut selection = selection.or_sort_by("-at");
        if let Some(since) = since {
            selection = selection.and(&format!("at>={}", rfc3339(since)));
        }
        let printed = lists::list_and_count(session, ListQuery::all(&AUDIT, Question::Audit), &selection).await?;
        match selection.wanted_value("subject") {
            Some(subject) if printed == Some(0) => print_id_hint(session, subject).await,
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::admin::AuditRow;

    use super::*;
    use crate::lists::render;

    #[test]
    fn audit_json_fields_are_stable() {
        let row = AuditRow {
            at: 951_868_800_000,
            who: "anna".into(),
            from: "10.0.0.9".into(),
            by: "page".into(),
            action: "DELETE /clients/{}".into(),
            subject: "pump-7".into(),
            failure: String::new(),
            status: 204,
            took_ms: 3,
            detail: String::new(),
        };
        let expected = r#"[
{"at":951868800000,"who":"anna","from":"10.0.0.9","by":"page","action":"DELETE /clients/{}","subject":"pump-7","detail":null,"done":true,"failure":null,"status":204,"took_ms":3,"node":"n1"}
]
"#;
        assert_eq!(render(&AUDIT, &[("n1", row)], "json"), expected);
    }
}
