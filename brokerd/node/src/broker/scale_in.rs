//! Removes the former pods of a StatefulSet from the cluster after it was scaled in. The remaining nodes do this, so it also
//! works for a pod that has crashed.

use brokerd_admin::grpc::Asker;
use brokerd_cluster::discovery::statefulset_replicas;
use brokerd_config as config;
use proto::admin::ask_part::Part;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{AskRequest, ForgetQuestion, Members, NodeQuestion, Nothing};
use tokio_util::sync::CancellationToken;

pub(super) async fn run(settings: config::Kubernetes, asker: Asker, stop: CancellationToken) {
    let Some(statefulset) = &settings.statefulset else { return };
    let (mut last_error, mut removed) = (None, Vec::new());
    let work = async {
        loop {
            tokio::time::sleep(settings.period).await;
            let Some(Answer::Members(members)) = ask_local_node(&asker, Question::Members(Nothing {})).await else {
                continue;
            };
            let absent = absent_without_sessions(&members);
            removed.retain(|name: &String| absent.contains(&name.as_str()));
            if absent.is_empty() {
                continue;
            }
            let replicas = statefulset_replicas(&settings, statefulset).await;
            if let Some(error) = replicas.as_ref().err().filter(|error| last_error.as_ref() != Some(*error)) {
                tracing::warn!(
                    statefulset,
                    error,
                    "cannot read the size of the StatefulSet: its former pods stay members"
                );
            }
            last_error = replicas.clone().err();
            let replicas = replicas.unwrap_or(0);
            for node in absent.into_iter().filter(|name| is_scaled_away(name, statefulset, replicas)) {
                let forget = Question::Forget(ForgetQuestion { node: node.to_owned(), is_trial: false });
                let is_done =
                    matches!(ask_local_node(&asker, forget).await, Some(Answer::Ordered(done)) if done.why.is_empty());
                if is_done && !removed.iter().any(|name| name == node) {
                    tracing::info!(node, statefulset, "removed a node, because its StatefulSet was scaled in");
                    removed.push(node.to_owned());
                }
            }
        }
    };
    stop.run_until_cancelled(Box::pin(work)).await;
}

async fn ask_local_node(asker: &Asker, question: Question) -> Option<Answer> {
    let question = Some(NodeQuestion { question: Some(question) });
    let mut parts = asker.order(AskRequest { question, here: true, ..AskRequest::default() }).ok()?;
    match parts.recv().await?.ok()?.part? {
        Part::Answer(answer) => answer.answer,
        Part::Summary(_) => None,
    }
}

/// A restarted node knows an absent member only from the view.
fn absent_without_sessions(Members { members, roles }: &Members) -> Vec<&str> {
    let down = members.iter().filter(|member| member.state == "down" && member.is_empty).map(|member| &*member.name);
    let former = roles.iter().filter(|row| matches!(&*row.role, "stopped" | "fenced")).map(|row| &*row.name);
    down.chain(former.filter(|name| members.iter().all(|member| member.name != *name))).collect()
}

/// Scaling to 0 stops the cluster, and removes no node.
fn is_scaled_away(node: &str, statefulset: &str, replicas: u64) -> bool {
    let ordinal = node.rsplit_once('-').filter(|(set, _)| *set == statefulset);
    replicas > 0 && ordinal.and_then(|(_, number)| number.parse::<u64>().ok()).is_some_and(|number| number >= replicas)
}

#[cfg(test)]
mod tests {
    use proto::admin::{Member, NodeRole};

    use super::*;

    #[test]
    fn only_pods_beyond_the_size_are_removed() {
        let nodes = ["mqtt-2", "mqtt-3", "mqtt-10", "mqtt-b-4", "other-4", "mqtt-", "mqtt"];
        let beyond = |replicas| Vec::from_iter(nodes.into_iter().filter(|node| is_scaled_away(node, "mqtt", replicas)));
        assert_eq!(beyond(3), ["mqtt-3", "mqtt-10"]);
        assert!(beyond(0).is_empty());
    }

    #[test]
    fn node_with_sessions_stays() {
        let member = |name: &str, state: &str, is_empty| Member {
            name: name.into(),
            state: state.into(),
            is_empty,
            ..Member::default()
        };
        let role = |name: &str, role: &str| NodeRole { name: name.into(), role: role.into(), ..NodeRole::default() };
        let members = vec![member("up", "up", true), member("full", "down", false), member("empty", "down", true)];
        let roles = vec![role("full", "fenced"), role("unseen", "stopped"), role("unseen-full", "offline")];
        assert_eq!(absent_without_sessions(&Members { members, roles }), ["empty", "unseen"]);
    }
}
