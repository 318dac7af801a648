//! `Guarantee::Routes`. Each node has the filters and sessions of its clients, and the routes of its peers.

use std::collections::BTreeSet;

use super::super::views::NodeSnapshot;

#[derive(Clone, Debug, Default)]
pub(in super::super) struct ExpectedNodeState {
    pub(in super::super) filters: Option<BTreeSet<String>>,
    /// Client ids of its sessions.
    pub(in super::super) sessions: BTreeSet<String>,
    /// Client ids of sessions that the node may have in addition.
    pub(in super::super) stray: BTreeSet<String>,
}

/// Explains how the views differ from what is expected. `None` if they do not. `rows` holds the number of routes that
/// each node has itself.
pub(in super::super) fn describe_mismatch(
    expected: &[ExpectedNodeState],
    views: &[NodeSnapshot],
    rows: &[usize],
) -> Option<String> {
    let mut found = vec![];
    let names: Vec<String> = (0..views.len()).map(|node| format!("s{node}")).collect();
    for (node, (ExpectedNodeState { filters, sessions, stray }, view)) in expected.iter().zip(views).enumerate() {
        if let Some(filters) = filters.as_ref().filter(|filters| **filters != view.filters) {
            found.push(format!("n{node} has the filters {:?}, and its sessions {filters:?}", view.filters));
        }
        if !sessions.is_subset(&view.sessions) || !view.sessions.is_subset(&(sessions | stray)) {
            found.push(format!("n{node} has the sessions {:?}, and should have {sessions:?}", view.sessions));
        }
        if view.own[0] != view.own[1] {
            found.push(format!("n{node} has {:?} routes, and announces {:?}", view.own[0], view.own[1]));
        }
        for (peer, name) in names.iter().enumerate().filter(|(peer, _)| *peer != node) {
            if view.held.get(name) != Some(&views[peer].own[0]) {
                let (held, own) = (view.held.get(name), &views[peer].own[0]);
                found.push(format!("n{node} matches with {held:?} routes of n{peer}, which has {own:?}"));
            }
        }
        for (peer, rows) in rows.iter().enumerate() {
            match view.members.get(&format!("s{peer}")) {
                Some((state, held)) if state == "up" && *held == *rows as u64 => {}
                other => found.push(format!("n{node} sees n{peer} as {other:?}, and it has {rows} rows")),
            }
        }
    }
    (!found.is_empty()).then(|| found.join("\n"))
}
