use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use brokerd_cluster::RequestHandler as _;
use prost::Message;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{ListQuestion, NodeAnswer, NodeQuestion, Select};

use super::stub::{Cluster, Peer, ReadCounts, counting_node, run_with_terminal};

/// Nodes `a` and `b`. Each has clients 00000 to 01199, of which the even ones
/// are connected.
async fn two_nodes() -> Cluster {
    Cluster::start(1200, vec![("b", Peer::Answers(1200))]).await
}

fn rows(out: &str) -> Vec<&str> {
    out.split_terminator(['\r', '\n']).filter(|line| !line.is_empty()).collect()
}

#[tokio::test]
async fn filter_works_across_nodes() {
    let cluster = two_nodes().await;
    for (line, wanted) in [
        (
            "clients list --filter connected=true&&clientid=*0119*",
            ["a-01190", "a-01192", "a-01194", "a-01196", "a-01198"],
        ),
        (
            "sessions list --filter connected=true --filter clientid=*0119*",
            ["a-01190", "a-01192", "a-01194", "a-01196", "a-01198"],
        ),
        ("clients list --filter clientid>=b-01195", ["b-01195", "b-01196", "b-01197", "b-01198", "b-01199"]),
    ] {
        let ran = cluster.run(&format!("--no-headers --limit 5 {line} --columns clientid")).await;
        assert_eq!((ran.code, rows(&ran.out)), (0, wanted.to_vec()), "{line}: {}", ran.err);
        let more = if line.contains("b-") { "" } else { "5 more: --limit 0 lists all\n" };
        assert_eq!(ran.err, more, "{line}");
    }
    let ran = cluster.run("-o json topics list --filter topic=*-00007/* --filter node!=a").await;
    assert_eq!(ran.json(), serde_json::json!([{"topic": "b-00007/#", "node": "b"}]));
}

#[tokio::test]
async fn sort_and_limit_span_the_cluster() {
    let cluster = two_nodes().await;
    for (sort, wanted) in
        [("-clientid", ["b-01199", "b-01198", "b-01197"]), ("connected", ["a-00001", "a-00003", "a-00005"])]
    {
        let ran = cluster.run(&format!("--no-headers clients list --columns clientid --limit 3 --sort {sort}")).await;
        assert_eq!((rows(&ran.out), ran.err.as_str()), (wanted.to_vec(), "2397 more: --limit 0 lists all\n"), "{sort}");
    }
    let ran = cluster.run("--no-headers clients list --columns clientid --sort -clientid").await;
    let all = rows(&ran.out);
    assert!(all.len() == 2400 && all.is_sorted_by(|a, b| a > b), "a whole list is sorted too: {}", all.len());
}

#[tokio::test]
async fn usage_errors_are_found_before_connecting() {
    for (line, told) in [
        ("clients list --filter conected=true", "did you mean `connected`?"),
        ("topics list --sort size", "there are topic, node"),
        ("listeners --columns id,prot", "did you mean `proxy_protocol`?"),
        ("clients list --filter keepalive>x", "`keepalive` is a number, and `x` is none"),
        ("-o csv clients count", "use `-o json`"),
    ] {
        let ran = run_with_terminal("unix:/nonexistent", line, false).await;
        assert!(ran.code == 2 && ran.err.contains(told), "{line}: {ran:?}");
    }
}

#[tokio::test]
async fn csv_and_json_print_selected_columns() {
    let cluster = Cluster::start(2, vec![]).await;
    let ran = cluster.run("-o csv subscriptions list").await;
    assert_eq!(
        ran.out,
        "clientid,topic,qos,nl,rh,rap,node\r\na-00000,a-00000/#,1,0,0,0,a\r\na-00001,a-00001/#,1,0,0,0,a\r\n"
    );
    assert_eq!(
        cluster.run("-o csv --no-headers clients list --columns node,clientid --limit 1").await.out,
        "a,a-00000\r\n"
    );
    let ran = cluster.run("-o json clients list --columns connected,clientid --limit 1").await;
    assert_eq!(ran.out, "[\n{\"connected\":true,\"clientid\":\"a-00000\"}\n]\n");
}

#[tokio::test]
async fn partial_list_is_not_reported_as_empty() {
    let cluster = Cluster::start(0, vec![("b", Peer::Silent)]).await;
    for line in
        ["clients list", "sessions list", "subscriptions list", "topics list", "clients list --filter connected=true"]
    {
        let ran = cluster.run(line).await;
        assert_eq!((ran.code, ran.out.as_str()), (3, ""), "{line}");
        assert!(
            ran.err.contains("`b`") && !ran.err.contains("No ") && !ran.err.contains("Nothing"),
            "{line}: {}",
            ran.err
        );
    }
    let cluster = Cluster::start(0, vec![("b", Peer::Down)]).await;
    assert_eq!(cluster.run("clients list").await.err, "No clients.\nnot asked: `b` is down\n");
    assert_eq!(
        cluster.run("clients list --filter connected=true").await.err,
        "Nothing matches.\nnot asked: `b` is down\n"
    );
}

#[tokio::test]
async fn long_list_is_sorted_on_current_nodes() {
    let cluster = Cluster::start(6000, vec![("b", Peer::Answers(6000))]).await;
    for line in ["clients list", "subscriptions list", "topics list"] {
        let ran = cluster.run(&format!("--no-headers {line}")).await;
        let lines = rows(&ran.out);
        assert!(lines.len() == 12_000 && lines.is_sorted(), "{line}: {} lines", lines.len());
    }
}

/// An output that breaks after this many flushes.
struct BreakingPipe(usize, Vec<u8>);

impl Write for BreakingPipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1.extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        self.0 = self.0.checked_sub(1).ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(())
    }
}

#[tokio::test]
async fn watch_ends_on_broken_pipe() {
    let cluster = Cluster::start(1, vec![]).await;
    let line = "brokerctl --no-headers clients list --columns clientid --watch=1ms --endpoint";
    let args = line.split(' ').map(Into::into).chain([cluster.endpoint.clone().into()]);
    let (mut out, mut err) = (BreakingPipe(3, Vec::new()), Vec::new());
    let mut streams = brokerctl::Streams { out: &mut out, err: &mut err, is_terminal: false };
    let code = brokerctl::run(args, &mut streams).await;
    assert_eq!((code, String::from_utf8_lossy(&err).as_ref()), (0, ""));
    assert_eq!(String::from_utf8_lossy(&out.1), "a-00000\n".repeat(4));
}

/// Checks counts, because times depend on the machine.
#[tokio::test]
async fn paging_and_search_read_few_rows() {
    let ask = async |list: ListQuestion| {
        let looks = Arc::<ReadCounts>::default();
        let node = counting_node("a", 100_000, looks.clone());
        let (mut rows, mut list) = (0, list);
        loop {
            let question = NodeQuestion { question: Some(Question::Clients(list.clone())) };
            let answer =
                NodeAnswer::decode(node.answer(proto::peer::Call::Admin(question.into())).await.unwrap()).unwrap();
            let Some(Answer::Clients(clients)) = answer.answer else { panic!("no clients") };
            rows += clients.rows.len();
            if answer.next.is_empty() || list.select.is_none() {
                return (rows, looks);
            }
            list.cursor = answer.next;
        }
    };
    let (rows, looks) = ask(ListQuestion { limit: 100, total: true, ..ListQuestion::default() }).await;
    assert_eq!(
        (rows, looks.views.load(Relaxed), looks.id_scans.load(Relaxed)),
        (100, 100, 0),
        "nothing is put in order"
    );
    let search = async |filter: &str| {
        let select = Select { list: "clients".into(), filters: vec![filter.into()], ..Select::default() };
        ask(ListQuestion { select: Some(select), limit: 2000, ..ListQuestion::default() }).await
    };
    let (rows, looks) = search("clientid=*9999*").await;
    assert_eq!((rows, looks.views.load(Relaxed), looks.id_scans.load(Relaxed)), (19, 19, 1), "only these");
    let (rows, looks) = search("username=nobody").await;
    assert_eq!((rows, looks.views.load(Relaxed), looks.id_scans.load(Relaxed)), (0, 100_000, 1), "each once");
    assert!(looks.max_batch.load(Relaxed) <= 1000, "{} in one turn", looks.max_batch.load(Relaxed));
}
