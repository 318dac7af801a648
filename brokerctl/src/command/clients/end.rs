//! `brokerctl clients disconnect`, `clients kick` and `sessions delete`. The node of a session deletes it only if no message
//! is lost, or after a confirmation.

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{Backlog, Disconnected};
use serde_json::json;

use super::owner::no_client;
use crate::api::{Api, GatheredAnswers, QueryScope};
use crate::command::conf::change::confirm;
use crate::failure::Failure;
use crate::session::CommandContext;
use files::words::{pluralize, printable};

pub(super) async fn disconnect(session: &mut CommandContext<'_>, client_id: &str) -> Result<(), Failure> {
    let mut gathered = session.ask_cluster(Question::Disconnect(client_id.to_owned())).await?;
    let found = gathered.answers.iter().filter_map(|(node, answer)| match answer {
        Answer::Disconnected(client) if client.is_found => Some((node.clone(), *client)),
        _ => None,
    });
    let Some((node, Disconnected { was_connected, has_session, .. })) = found.max_by_key(|(_, it)| it.was_connected)
    else {
        return Err(gathered.not_found(no_client(client_id)));
    };
    let (id, place) = (printable(client_id), printable(&node));
    let line = match (was_connected, has_session) {
        (true, true) => format!("disconnected {id} on {place}, and kept its session"),
        (true, false) => format!("disconnected {id} on {place}; it had no persistent session"),
        (false, _) => format!("{id} is offline already; its session is on {place}"),
    };
    let document =
        json!({ "clientid": client_id, "disconnected": was_connected, "session_kept": has_session, "node": node });
    session.print(&document, &line)?;
    gathered.take_refusals(); // the client is on another node
    gathered.ensure_complete()
}

pub(super) async fn kick(session: &mut CommandContext<'_>, client_id: &str, yes: bool) -> Result<(), Failure> {
    let gathered = end_session(session, Ending::Kick, client_id, yes).await?;
    let had_it = gathered.answers.iter().filter(|(_, answer)| *answer == Answer::Kicked(true));
    let nodes: Vec<&str> = had_it.map(|(node, _)| node.as_str()).collect();
    if nodes.is_empty() {
        return Err(gathered.not_found(no_client(client_id)));
    }
    let line = format!("kicked {} on {}", printable(client_id), printable(&nodes.join(", ")));
    session.print(&json!({ "clientid": client_id, "kicked": true, "nodes": nodes }), &line)?;
    gathered.ensure_complete()
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// A bridge only connects again.
    Kick,
    Deletion,
}

/// Returns the answers to `kick` or `session_delete`.
pub(crate) async fn end_session(
    session: &mut CommandContext<'_>,
    ending: Ending,
    client_id: &str,
    yes: bool,
) -> Result<GatheredAnswers, Failure> {
    let (if_empty, always) = match ending {
        Ending::Kick => (Question::KickIfEmpty(client_id.to_owned()), Question::Kick(client_id.to_owned())),
        Ending::Deletion => {
            (Question::SessionDeleteIfEmpty(client_id.to_owned()), Question::SessionDelete(client_id.to_owned()))
        }
    };
    let mut api = Api::connect(&session.global).await?;
    if yes {
        return api.ask_all(QueryScope::Cluster, always).await;
    }
    let mut gathered = api.ask_all(QueryScope::Cluster, if_empty).await?;
    for node in gathered.take_refusals() {
        let doubt = "the node cannot count them".to_owned();
        gathered.answers.push((node, Answer::Backlog(Backlog { doubt, ..Backlog::default() })));
    }
    let is_ended = gathered.answers.iter().any(|(_, answer)| match answer {
        Answer::Kicked(is_found) => *is_found,
        Answer::Ordered(ordered) => ordered.is_found,
        _ => false,
    });
    // The former node of a session that has just moved may still have an empty part of it.
    let losses = gathered.answers.iter().filter_map(|(node, answer)| match answer {
        Answer::Backlog(backlog) if count(backlog) > 0 || !is_ended => {
            Some(format!("{node}: the session of {client_id}, with {}", describe(backlog)))
        }
        _ => None,
    });
    let losses: Vec<String> = losses.collect();
    if losses.is_empty() {
        return Ok(gathered);
    }
    if ending == Ending::Kick {
        writeln!(session.err, "`brokerctl clients disconnect` closes the connection, and keeps the session.")?;
    }
    confirm(session, &losses)?;
    api.ask_all_with_new_timeout(QueryScope::Cluster, always).await
}

pub(crate) const fn count(backlog: &Backlog) -> u64 {
    backlog.queued + backlog.in_flight + backlog.rejected
}

/// As in `12 messages (10 queued, 2 in flight)`.
pub(crate) fn describe(backlog: &Backlog) -> String {
    let kinds = [(backlog.queued, "queued"), (backlog.in_flight, "in flight"), (backlog.rejected, "rejected")];
    let kinds: Vec<String> =
        kinds.iter().filter(|(count, _)| *count > 0).map(|(count, kind)| format!("{count} {kind}")).collect();
    let mut text = pluralize(count(backlog), "message");
    if !kinds.is_empty() {
        text += &format!(" ({})", kinds.join(", "));
    }
    if !backlog.doubt.is_empty() {
        text += &format!(" and possibly more, because {}", backlog.doubt);
    }
    if backlog.may_have_jobs {
        text += "; jobs of a shared subscription go to its other members, if it has any";
    }
    text
}
