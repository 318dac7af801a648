//! EMQX takes the address of a WebSocket client from `X-Forwarded-For`, whoever sends it. brokerd trusts only named
//! proxies, and must not give a client the permissions of its proxy's address.

use super::super::listener::Listener;
use super::super::report::Report;
use super::super::toml_text::toml_list;
use super::archive::Survey;
use super::node::Node;
use super::rules::Rules;

const ADDRESS_PLACEHOLDERS: [&str; 2] = ["${peerhost}", "${peername}"];

/// The addresses on which access depends.
#[derive(Clone, Copy)]
pub(super) enum AddressUse {
    Nothing,
    /// A proxy on another host gains nothing from these.
    Loopback,
    Any,
}

impl AddressUse {
    pub(super) fn find(config: &Node, rules: &Rules, archive: Option<&Survey>) -> Self {
        let mut sections = ["authentication", "authorization", "listeners"].into_iter().filter_map(|it| config.get(it));
        let is_sent_to_backend = sections.any(|section| ADDRESS_PLACEHOLDERS.iter().any(|it| section.mentions(it)));
        let has_bans = archive.is_some_and(|it| it.has_address_bans);
        if is_sent_to_backend || has_bans || !rules.networks().all(is_loopback) {
            Self::Any
        } else if rules.networks().next().is_some() {
            Self::Loopback
        } else {
            Self::Nothing
        }
    }

    pub(super) fn apply(self, listener: &mut Listener, node: &Node, report: &mut Report) {
        if matches!(self, Self::Nothing) || node.has_text_at("websocket.proxy_address_header", "") {
            return;
        }
        listener.keys.push(("forwarded_for_from", toml_list(&["127.0.0.0/8", "::1"])));
        if matches!(self, Self::Any) {
            listener.keys.push(("refuse_other_proxies", "true".into()));
            let why = "access depends on addresses, so brokerd refuses WebSocket clients behind an HTTP proxy on another \
                       host. Add such proxies to the listener's `forwarded_for_from`";
            report.note(&listener.place, why);
        }
    }
}

/// The host bits of a rule's network are 0, so one that begins with 127 lies within 127.0.0.0/8.
fn is_loopback(network: &str) -> bool {
    network.starts_with("127.") || matches!(network, "::1" | "::1/128")
}
