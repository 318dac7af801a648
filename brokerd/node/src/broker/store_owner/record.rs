//! The record that names the owner of a database, and the rules by which a starting node may use that database.

use serde::{Deserialize, Serialize};

/// Stored as JSON, so that operators can read it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Owner {
    pub(super) cluster: String,
    /// A random number, which the owner's nodes also keep in their data directories. Each takeover replaces it.
    pub(super) token: u64,
    #[serde(flatten)]
    pub(super) kind: OwnerKind,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(super) enum OwnerKind {
    Standalone {
        node: String,
        /// Rises while the node runs.
        heartbeat: u64,
        /// Whether its data directory may have users, bans, rules or stored settings.
        needs_data_dir: bool,
    },
    Cluster {
        secret_id: String,
    },
}

/// What this node can show.
#[derive(Clone, Debug)]
pub(super) struct Credentials {
    pub(super) cluster: String,
    pub(super) node: String,
    /// The ids of its cluster secrets, the active one first. A standalone node has none.
    pub(super) secret_ids: Vec<String>,
    pub(super) token: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    /// The owner is this node's cluster.
    Join,
    /// The owner is the previous process in this data directory, whose lock shows that it has ended.
    Restart,
    /// The owner is this broker with another name, secret or data directory. It must have stopped.
    TakeOver,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    OtherCluster { cluster: String },
    OtherSecret,
    OtherNode { node: String },
    LacksDataDir,
    InUse,
    Unreadable,
}

impl Owner {
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Refusal> {
        serde_json::from_slice(bytes).map_err(|_| Refusal::Unreadable)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default() // texts and numbers cannot fail
    }
}

impl Credentials {
    pub(super) const fn is_standalone(&self) -> bool {
        self.secret_ids.is_empty()
    }

    /// `has_tables` means that the data directory has users, bans, rules or stored settings.
    pub(super) fn admission(&self, owner: &Owner, has_tables: bool) -> Result<Admission, Refusal> {
        if self.is_member_of(owner) {
            return Ok(Admission::Join);
        }
        let is_same_cluster = self.cluster == owner.cluster;
        if self.token == Some(owner.token) {
            let is_same_node = matches!(&owner.kind, OwnerKind::Standalone { node, .. } if *node == self.node);
            let is_unchanged = is_same_cluster && is_same_node && self.is_standalone();
            return Ok(if is_unchanged { Admission::Restart } else { Admission::TakeOver });
        }
        match &owner.kind {
            _ if !is_same_cluster => Err(Refusal::OtherCluster { cluster: owner.cluster.clone() }),
            OwnerKind::Cluster { .. } => Err(Refusal::OtherSecret),
            OwnerKind::Standalone { node, .. } if *node != self.node => Err(Refusal::OtherNode { node: node.clone() }),
            OwnerKind::Standalone { needs_data_dir: true, .. } if !has_tables => Err(Refusal::LacksDataDir),
            OwnerKind::Standalone { .. } => Ok(Admission::TakeOver),
        }
    }

    /// Whether a running node may go on.
    pub(super) fn is_entitled_by(&self, owner: &Owner) -> bool {
        self.token == Some(owner.token) || self.is_member_of(owner)
    }

    fn is_member_of(&self, owner: &Owner) -> bool {
        let has_secret = matches!(&owner.kind, OwnerKind::Cluster { secret_id } if self.secret_ids.contains(secret_id));
        has_secret && self.cluster == owner.cluster
    }

    /// The record that makes this node, or its cluster, the owner.
    pub(super) fn to_owner(&self, token: u64, heartbeat: u64, needs_data_dir: bool) -> Owner {
        let kind = match self.secret_ids.first() {
            Some(secret_id) => OwnerKind::Cluster { secret_id: secret_id.clone() },
            None => OwnerKind::Standalone { node: self.node.clone(), heartbeat, needs_data_dir },
        };
        Owner { cluster: self.cluster.clone(), token, kind }
    }
}

impl Refusal {
    /// `key` is the configuration key that gives a broker its own store. `reset` tells how to delete the owner record.
    pub(super) fn explain(&self, key: &str, reset: &str) -> String {
        let separate = format!("If this is another broker, give it its own `{key}`");
        match self {
            Self::OtherCluster { cluster } => format!(
                "the store belongs to the cluster {cluster:?}, which is not this node's `cluster.name`. {separate}. To \
                 rename the cluster, stop all its nodes, and start them with their data directories, or {reset}"
            ),
            Self::OtherSecret => format!(
                "the store belongs to a cluster whose `cluster.secret` this node does not have. {separate}. Otherwise \
                 give it that secret. If the secret is lost, stop all nodes, and {reset}"
            ),
            Self::OtherNode { node } => format!(
                "the store belongs to the node {node:?}, and this node has neither its name nor its data directory. \
                 {separate}. If it replaces that node, set `node.name = {node:?}`. To form a cluster with that node, \
                 restart it with the `cluster.secret` first"
            ),
            Self::LacksDataDir => format!(
                "the store belongs to a node of this name whose `node.data_dir` has its users, bans, rules and stored \
                 settings, and this directory has none. {separate}. Otherwise start with that directory, which a \
                 container must keep on a volume. To start without its content, {reset}"
            ),
            Self::InUse => format!(
                "the store is in use by a running broker that does not form a cluster with this node. {separate}. \
                 Otherwise stop all nodes before you change `cluster.name` or remove `cluster.secret`, and stop a \
                 standalone node before you start its replacement"
            ),
            Self::Unreadable => format!(
                "the store's owner record is damaged, or from a later version. If the store belongs to this broker, {reset}"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: u64 = u64::MAX;

    fn node(cluster: &str, node: &str, secret_ids: &[&str]) -> Credentials {
        let secret_ids = secret_ids.iter().map(|id| (*id).to_owned()).collect();
        Credentials { cluster: cluster.into(), node: node.into(), secret_ids, token: Some(1) }
    }

    #[test]
    fn only_the_data_directory_proves_a_changed_identity() {
        let standalone = node("c", "n1", &[]).to_owner(TOKEN, 0, false);
        let cluster = node("c", "n1", &["a", "b"]).to_owner(TOKEN, 0, false);
        let other_node = || Err(Refusal::OtherNode { node: "n1".into() });
        let other_cluster = || Err(Refusal::OtherCluster { cluster: "c".into() });
        for (owner, node, without_token, with_token) in [
            (&standalone, node("c", "n1", &[]), Ok(Admission::TakeOver), Admission::Restart),
            (&standalone, node("c", "n1", &["a"]), Ok(Admission::TakeOver), Admission::TakeOver),
            (&standalone, node("c", "n2", &[]), other_node(), Admission::TakeOver),
            (&standalone, node("c", "n2", &["a"]), other_node(), Admission::TakeOver),
            (&standalone, node("d", "n1", &[]), other_cluster(), Admission::TakeOver),
            (&cluster, node("c", "n2", &["b", "a"]), Ok(Admission::Join), Admission::Join),
            (&cluster, node("c", "n1", &["b"]), Err(Refusal::OtherSecret), Admission::TakeOver),
            (&cluster, node("c", "n1", &[]), Err(Refusal::OtherSecret), Admission::TakeOver),
            (&cluster, node("d", "n1", &["a"]), other_cluster(), Admission::TakeOver),
        ] {
            assert_eq!(node.admission(owner, false), without_token, "{node:?} in {owner:?}");
            let node = Credentials { token: Some(TOKEN), ..node };
            assert_eq!(node.admission(owner, false), Ok(with_token), "{node:?} in {owner:?}");
        }
    }

    #[test]
    fn copied_tables_replace_a_lost_data_directory() {
        let node = node("c", "n1", &[]);
        let owner = node.to_owner(TOKEN, 0, true);
        assert_eq!(node.admission(&owner, false), Err(Refusal::LacksDataDir));
        assert_eq!(node.admission(&owner, true), Ok(Admission::TakeOver));
    }

    #[test]
    fn stored_form_does_not_change() {
        for (owner, text) in [
            (
                node("c", "n1", &[]).to_owner(TOKEN, 2, true),
                r#"{"cluster":"c","token":18446744073709551615,"kind":"standalone","node":"n1","heartbeat":2,"needs_data_dir":true}"#,
            ),
            (
                node("c", "n1", &["a"]).to_owner(7, 2, true),
                r#"{"cluster":"c","token":7,"kind":"cluster","secret_id":"a"}"#,
            ),
        ] {
            assert_eq!(owner.encode(), text.as_bytes());
            assert_eq!(Owner::decode(text.as_bytes()), Ok(owner));
        }
        assert_eq!(Owner::decode(b"{}"), Err(Refusal::Unreadable));
    }
}
