//! The operator edits the stored configuration, also on both sides of a network partition. All nodes must end equal.

use serde_json::Value;

use super::Operator;
use super::health::{rows, text};
use crate::network::Path;

/// After a short partition, the nodes look healthy until their links time out.
const SETTLE_TIME: u64 = 15_000;
const KEYS: [&str; 3] = ["mqtt.max_user_properties", "mqtt.topic_alias_out", "tenants.limits.spare.max_connections"];

impl Operator {
    /// The edits of a healthy cluster must succeed, and be in force on all nodes at once.
    pub(super) fn edit_configuration(&mut self, nodes: &[usize]) -> Option<()> {
        let (key, value) = (self.random.pick(&KEYS), self.random.within(100..60_000));
        self.command(nodes[0], &format!("conf set {key} {value}"))?;
        for node in nodes {
            let shown = self.query(*node, &format!("conf show {key}"));
            if shown.as_ref().ok().is_none_or(|shown| text(&rows(shown)[0], "value") != value.to_string()) {
                return self.fail(&format!("n{} has {shown:?} instead of {value}", node + 1));
            }
        }
        Some(())
    }

    /// Clients pause, because a partition without replicas loses their messages by design.
    pub(super) fn edit_during_partition(&mut self, nodes: &[usize]) -> Option<()> {
        self.pause_traffic();
        self.wait(super::client::DELAY + super::POLL_INTERVAL);
        let (one_side, other_side) = nodes.split_at(1 + self.random.index(nodes.len() - 1));
        self.set_partition(one_side, other_side, true);
        for _ in 0..self.random.within(2..8) {
            let pause = self.random.pick(&[0, 1000, 4000]);
            self.wait(pause);
            let (node, key, value) =
                (self.random.pick(nodes), self.random.pick(&KEYS), self.random.within(100..60_000));
            let line = match self.random.within(0..4) {
                0 => format!("conf unset {key}"),
                1 => format!("conf rollback {key}"),
                _ => format!("conf set {key} {value}"),
            };
            // It fails until the other side counts as down.
            let result = self.try_command(node, &line).map(drop);
            tracing::info!("brokerctl {line}, on n{}: {result:?}", node + 1);
        }
        self.set_partition(one_side, other_side, false);
        self.has_edited_apart = true;
        self.wait(SETTLE_TIME);
        Some(())
    }

    fn set_partition(&self, one_side: &[usize], other_side: &[usize], is_down: bool) {
        tracing::info!("the partition between {one_side:?} and {other_side:?}: {is_down}");
        for (one, other) in one_side.iter().flat_map(|one| other_side.iter().map(move |other| (*one, *other))) {
            self.world.network.set_path(one, other, Path { is_down, ..Path::default() });
            self.world.network.set_path(other, one, Path { is_down, ..Path::default() });
        }
    }

    /// Compares the stored versions, and the values in force.
    pub(super) fn check_configuration(&mut self, nodes: &[usize]) -> Result<(), String> {
        let mut first = None;
        for node in nodes {
            let in_force = self.query(*node, "conf show --filter source=stored")?;
            let in_force: Vec<[Value; 2]> =
                rows(&in_force).iter().map(|row| [row["key"].clone(), row["value"].clone()]).collect();
            let own = (self.query(*node, "conf versions")?, in_force);
            let expected = first.get_or_insert_with(|| own.clone());
            if *expected != own {
                return Err(format!(
                    "n{} has the configuration {own:?}, but n{} has {expected:?}",
                    node + 1,
                    nodes[0] + 1
                ));
            }
        }
        Ok(())
    }
}
