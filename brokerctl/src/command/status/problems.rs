//! Problems of the cluster: the alarms of all nodes without duplicates, worst first.

use std::collections::BTreeMap;

use proto::admin::{Sight, Silent};
use serde::Serialize;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Problem {
    /// `critical` or `warning`.
    pub(crate) severity: String,
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) what: String,
    /// Milliseconds since 1970, by the clock of the first node that reported it.
    pub(crate) since: u64,
    pub(crate) next: String,
    pub(crate) nodes: Vec<String>,
    /// The three parts of `what`.
    pub(crate) statement: String,
    pub(crate) fields: BTreeMap<String, u64>,
    pub(crate) remedy: String,
}

/// Prefixes the suggested command with the nodes on which to run it. brokerctl commands run anywhere.
pub(crate) fn suggested_command(next: &str, nodes: &[String]) -> String {
    if next.starts_with("brokerctl") || nodes.is_empty() {
        return next.to_owned();
    }
    format!("on {}: {next}", nodes.join(", "))
}

/// The alarms of all nodes, and the running nodes that did not answer. `now` is the clock of the connected node.
pub(crate) fn problems(sights: &[(String, Sight)], silent: &[Silent], now: u64) -> Vec<Problem> {
    let mut troubles: BTreeMap<(String, String, String), Problem> = BTreeMap::new();
    let all = sights.iter().flat_map(|(node, sight)| sight.alarms.iter().map(move |alarms| (node, alarms)));
    for (node, alarm) in all.flat_map(|(node, alarms)| alarms.rows.iter().map(move |alarm| (node, alarm))) {
        let key = (alarm.name.clone(), alarm.subject.clone(), alarm.next.clone());
        let trouble = troubles.entry(key).or_insert_with(|| Problem {
            severity: alarm.severity.clone(),
            name: alarm.name.clone(),
            subject: alarm.subject.clone(),
            what: alarm.what.clone(),
            since: alarm.since,
            next: if alarm.next.is_empty() { "brokerctl alarms list".to_owned() } else { alarm.next.clone() },
            nodes: Vec::new(),
            statement: alarm.headline().to_owned(),
            fields: alarm.numbers(),
            remedy: alarm.remedy.clone(),
        });
        trouble.since = trouble.since.min(alarm.since);
        trouble.nodes.push(node.clone());
    }
    let mut troubles: Vec<Problem> = troubles.into_values().collect();
    let statement = |silent: &Silent| format!("`{}` is up and does not answer: {}", silent.node, silent.reason);
    troubles.extend(silent.iter().map(|silent| Problem {
        severity: "critical".into(),
        name: "silent".into(),
        subject: silent.node.clone(),
        what: statement(silent),
        since: now,
        next: "brokerctl cluster status".into(),
        statement: statement(silent),
        ..Problem::default()
    }));
    troubles.sort_by(|a, b| (&a.severity, a.since).cmp(&(&b.severity, b.since))); // `critical` sorts before `warning`
    troubles
}

#[cfg(test)]
mod tests {
    use proto::admin::Alarms;

    use proto::admin::Alarm;

    use super::*;

    fn alarm(name: &str, subject: &str, severity: &str, since: u64) -> Alarm {
        let (name, subject, severity) = (name.into(), subject.into(), severity.into());
        Alarm { name, subject, severity, since, next: "look".into(), ..Alarm::default() }
    }

    #[test]
    fn shell_commands_name_their_nodes() {
        let nodes = ["n2".to_owned(), "n3".to_owned()];
        assert_eq!(suggested_command("df -h /data", &nodes), "on n2, n3: df -h /data");
        assert_eq!(suggested_command("brokerctl top", &nodes), "brokerctl top");
    }

    #[test]
    fn shared_alarms_merge_worst_first() {
        let sight = |rows| Sight { alarms: Some(Alarms { rows }), ..Sight::default() };
        let sights = [
            (
                "n1".to_owned(),
                sight(vec![alarm("flood", "pump", "warning", 1), alarm("member_down", "n3", "critical", 9)]),
            ),
            ("n2".to_owned(), sight(vec![alarm("member_down", "n3", "critical", 8)])),
            ("n5".to_owned(), Sight::default()),
        ];
        let silent = [Silent { node: "n4".into(), reason: "no answer".into(), refused: false }];
        let found = problems(&sights, &silent, 10);
        let names: Vec<_> = found.iter().map(|it| (it.name.as_str(), it.since, it.nodes.len())).collect();
        assert_eq!(names, [("member_down", 8, 2), ("silent", 10, 0), ("flood", 1, 1)]);
    }
}
