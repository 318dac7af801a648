use clap::Subcommand;
use proto::admin::Nothing;
use proto::admin::node_question::Question;
use proto::lists::{ALARMS, PAST_ALARMS};

use crate::failure::Failure;
use crate::lists::{self, ListOptions, ListQuery};
use crate::session::CommandContext;

/// Show current and past alarms
#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:
  brokerctl alarms
  brokerctl alarms --watch
  brokerctl alarms history --node n1"
)]
pub(crate) struct Alarms {
    #[command(flatten)]
    selection: ListOptions,
    #[command(subcommand)]
    what: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List active alarms; same as `alarms`
    ///
    /// Node alarms:
    ///
    /// - `member_down`: a node has stopped or is not responding
    /// - `partition`: members see different sets of nodes, or there is no link to a
    ///   node that gossip reports as alive
    /// - `alone`: a node serves clients, but is not in sync with all other nodes
    /// - `stranger`: a node with a different secret is trying to join
    /// - `same_name`: two nodes have the same name
    /// - `clock`: the clock of a node is wrong
    /// - `protocol`: two nodes have no version of the peer protocol in common
    /// - `store_down`, `store_full`: the session store has failed or is full
    /// - `disk_low`: less than twice `persistence.disk.reserve` is free
    /// - `no_quorum`: a node without a majority refuses persistent sessions, and QoS 1 and 2
    /// - `no_vote`: a node cannot save its vote, so it does not count for a majority
    /// - `store_offline`: the sessions of a node and their replica are both unavailable
    /// - `store_lost`: a node has returned without its latest data, and had no replica
    /// - `store_set_aside`: a node keeps a replica whose data no other node confirms
    /// - `merge_pending`: no session has taken the messages of an earlier one
    /// - `view_conflict`: two nodes have disagreed about the members of the cluster
    /// - `no_copy`: no other node has a replica of a node's sessions
    /// - `overload`: a node uses more memory than it should
    /// - `descriptors`: too many files and connections are open
    /// - `certificate`: clients reject a certificate, or soon will
    /// - `made_twice`: both sides of a network partition created the same user
    /// - `authenticator`: a login service is not responding, or the password file is empty
    /// - `authorizer`: a source of permissions is not responding, or the ACL file is empty
    /// - `access_differs`: two nodes have different access rules
    /// - `config_differs`: the files of two nodes differ in a key that should be equal
    /// - `config_failed`, `config_ignored`: a node does not apply a stored value
    /// - `config_conflict`: both sides of a network partition changed the same value
    /// - `otel`: the OpenTelemetry collector does not accept data
    /// - `bridge_down`: a bridge has no connection, lacks a subscription, or its
    ///   messages do not move
    /// - `bridge_full`: the queue of a bridge is at least half full, or has dropped
    ///   messages
    /// - `queues_large`: queues use more than half of their space
    /// - `queue_full`: a queue is full, and publishers are refused
    /// - `restart_pending`: a reload has found changed keys that need a restart
    /// - `reload_failed`: a changed secret has an error or, with `node.reload_on_change`,
    ///   the changed configuration
    /// - `restore_incomplete`: other nodes were up before a restored one, and their
    ///   sessions have replaced archived ones
    /// - `bridge_unknown`: a node has messages for a bridge, but no
    ///   configuration section for it
    /// - `history_down`: a history cannot begin, or waits for a node that is down
    /// - `history_reduced`: a history keeps less than its `max_bytes`, because
    ///   memory or the store is short
    /// - `bridge_refused`: messages are in the dead-letter queue of a bridge, or were
    ///   dropped as loops or because no `topic` line matches
    ///
    /// Client alarms, which clear a minute after the last occurrence:
    ///
    /// - `client_id`: clients with the same id keep disconnecting each other
    /// - `login`: clients are refused because of their user name or password
    /// - `forbidden`: a client keeps attempting actions that no rule allows
    /// - `refused_message`: an MQTT 3 client was disconnected for a message, which
    ///   it will send again
    /// - `lost_messages`: the queue of a client is full
    /// - `slow_client`: a connected client is consuming its messages very slowly
    /// - `flood`: a client is publishing nonstop
    /// - `limit`: a client exceeds a configured limit, or the node has reached
    ///   one; the alarm shows the configuration key
    /// - `client_certificate`: clients at one address are refused because of
    ///   their certificate
    #[command(verbatim_doc_comment, after_help = lists::help(&ALARMS, "Examples:
  brokerctl alarms list
  brokerctl alarms list --filter severity=critical
  brokerctl alarms list --columns node,what,next"))]
    List(ListOptions),
    /// List past alarms, with their start and end times
    ///
    /// Each node keeps its last 256 past alarms, also over a restart. An alarm that was active
    /// at a stop or crash ends there. The log has every alarm.
    #[command(after_help = lists::help(&PAST_ALARMS, "Examples:
  brokerctl alarms history
  brokerctl alarms history --filter 'name=member_down' --sort -lasted
  brokerctl -o csv alarms history --node n1"))]
    History(ListOptions),
}

impl Alarms {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let selection = match self.what {
            None => self.selection,
            Some(Action::List(selection)) => selection,
            Some(Action::History(selection)) => {
                let wanted = ListQuery::all(&PAST_ALARMS, |_| Question::PastAlarms(Nothing {}));
                // Newest last.
                return lists::list(session, wanted, &selection.or_sort_by("since")).await;
            }
        };
        lists::list(session, ListQuery::all(&ALARMS, |_| Question::Alarms(Nothing {})), &selection).await
    }
}

#[cfg(test)]
mod tests {
    use proto::admin::Alarm;

    use super::*;
    use crate::lists::render;

    fn rows() -> [(&'static str, Alarm); 1] {
        let alarm = Alarm {
            name: "member_down".into(),
            subject: "n3".into(),
            what: "`n3` is gone".into(),
            since: 951_868_800_000,
            severity: "critical".into(),
            next: "brokerctl cluster status".into(),
            until: 951_868_860_000,
            statement: "gone".into(),
            fields: vec![proto::admin::Number { name: "clients".into(), value: 7 }],
            remedy: "Start it.".into(),
        };
        [("n1", alarm)]
    }

    #[test]
    fn alarm_json_fields_are_stable() {
        let expected = r#"[
{"node":"n1","name":"member_down","subject":"n3","what":"`n3` is gone","since":951868800000,"severity":"critical","next":"brokerctl cluster status","statement":"gone","fields":{"clients":7},"remedy":"Start it."}
]
"#;
        assert_eq!(render(&ALARMS, &rows(), "json"), expected);
        let past = expected.replace("status\",", "status\",\"until\":951868860000,\"lasted\":60,");
        assert_eq!(render(&PAST_ALARMS, &rows(), "json"), past);
    }

    #[test]
    fn past_alarm_shows_duration() {
        let expected = "\
SINCE                     LASTED  NODE  NAME         SUBJECT  WHAT
2000-03-01T00:00:00.000Z  60 s    n1    member_down  n3       `n3` is gone
";
        assert_eq!(render(&PAST_ALARMS, &rows(), "table"), expected);
    }
}
