//! `peer_cert_as_username` and `peer_cert_as_clientid`, which EMQX sets for a zone and brokerd for a listener.

use super::super::listener::Listener;
use super::super::report::Report;
use super::node::Node;

const USERNAME: &str = "common_name_as_username";
/// The keys in EMQX and in brokerd.
const KEYS: [(&str, &str); 2] =
    [("mqtt.peer_cert_as_username", USERNAME), ("mqtt.peer_cert_as_clientid", "common_name_as_client_id")];
const OPTIONAL: &str = "brokerd takes names from certificates only if every client must send one: set \
                        `ssl_options.fail_if_no_peer_cert = true`";

pub(super) fn apply(listener: &mut Listener, config: &Node, zone: &str, report: &mut Report) {
    let overrides = config.get("zones").and_then(|zones| zones.field(zone));
    for (from, to) in KEYS {
        let owner = overrides.filter(|zone| zone.get(from).is_some()).unwrap_or(config);
        if !owner.has_text_at(from, "cn") || listener.checks_certificate.is_none() {
            continue;
        }
        if listener.requires_certificate {
            listener.keys.push((to, "true".into()));
        } else {
            listener.close(report, owner.place_of(from), &format!("`{from}`: {OPTIONAL}"));
        }
    }
}

/// Other values than `cn` stay unread, so they close the listeners of this zone.
pub(super) fn consume(zone: &Node) {
    for (key, _) in KEYS {
        zone.read_one_of(key, &["cn"]);
    }
}

/// Whether every client of this listener has a user name.
pub(super) fn gives_user_names(listener: &Listener) -> bool {
    keys(listener).any(|key| key == USERNAME)
}

/// Those of brokerd's keys that are on.
pub(super) fn keys(listener: &Listener) -> impl Iterator<Item = &str> {
    listener.keys.iter().map(|(key, _)| *key).filter(|key| KEYS.iter().any(|(_, own)| own == key))
}
