//! Bridges in states that a real cluster has only for moments.

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{Bridge, Bridges, RejectedMessage, RejectedMessages};

use super::stub::{Cluster, Peer, run_with_terminal};

fn id(number: u64) -> String {
    format!("00000000-0000-8000-8000-{number:012}")
}

fn bridges(state_of_cloud: &str) -> Answer {
    let row = |name: &str, state: &str| Bridge { name: name.into(), state: state.into(), ..Bridge::default() };
    Answer::Bridges(Bridges { rows: vec![row("cloud", state_of_cloud), row("orphan", "elsewhere")] })
}

/// Has one rejected message on each page, and loses the bridge before the third page.
fn answer_with_failover(question: Question) -> Answer {
    let Question::BridgeRejected(order) = question else { return bridges("up") };
    let (topic, reason) = ("\u{202e}hall/".repeat(30), "the server said \x1b[2J no, ".repeat(9));
    let rows = vec![RejectedMessage { id: id(order.after), topic, reason, ..RejectedMessage::default() }];
    let is_found = order.after < 2;
    Answer::BridgeRejected(RejectedMessages { is_found, rows, next: order.after + 1, ..RejectedMessages::default() })
}

#[tokio::test]
async fn standby_is_listed_only_if_no_node_runs_the_bridge() {
    let (standby, down) = (Peer::Scripted(|_| bridges("elsewhere")), Peer::Scripted(|_| bridges("down")));
    let cluster =
        Cluster::start(0, vec![("b", standby), ("c", Peer::Scripted(answer_with_failover)), ("d", down)]).await;
    for (options, expected) in [
        ("", "cloud c up cloud d down orphan b standby"),
        ("--filter node=b", "orphan b standby"),
        ("--node b", "cloud b standby orphan b standby"),
    ] {
        let ran =
            cluster.run(&format!("--no-headers bridges list --columns name,node,state --sort name {options}")).await;
        assert_eq!(ran.out.split_whitespace().collect::<Vec<_>>().join(" "), expected, "{ran:?}");
    }
}

#[tokio::test]
async fn failover_between_pages_fails_with_valid_json() {
    let cluster = Cluster::start(0, vec![("b", Peer::Scripted(answer_with_failover))]).await;
    let ran = cluster.run("-o json --node b bridges rejected cloud").await;
    assert_eq!((ran.code, ran.json().as_array().unwrap().len()), (1, 2), "{ran:?}");
    assert!(ran.err.contains("has left node `b`"), "{ran:?}");
}

#[tokio::test]
async fn table_keeps_whole_ids_and_escapes_text() {
    let cluster = Cluster::start(0, vec![("b", Peer::Scripted(answer_with_failover))]).await;
    let ran = run_with_terminal(&cluster.endpoint, "--node b bridges rejected cloud list --limit 1", true).await;
    assert_eq!((ran.code, &*ran.err), (0, "There are more: --limit 0 lists all\n"));
    assert!(ran.out.contains(&id(0)) && !ran.out.contains(['\x1b', '\u{202e}']), "{ran:?}");
}
