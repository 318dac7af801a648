//! One `connection` section, and its text in brokerd's configuration.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;

use super::super::report::{Location, Remark, Report};
use super::super::section::Section;
use super::super::toml_text::{toml_list, toml_string};
use super::tls::Tls;
use super::topics::Topic;

/// The limits of brokerd's configuration.
pub(crate) const MAX_ADDRESSES: usize = 16;
const MAX_TOPICS: usize = 256;

#[derive(Default)]
pub(super) struct Bridge {
    pub(super) name: String,
    /// The name in mosquitto.
    pub(super) connection: String,
    pub(super) place: Location,
    /// `HOST:PORT`
    pub(super) addresses: Vec<String>,
    pub(super) topics: Vec<Topic>,
    pub(super) is_v5: bool,
    pub(super) client_id: Option<String>,
    pub(super) username: Option<String>,
    pub(super) password: Option<(String, Location)>,
    pub(super) tls: Tls,
    pub(super) notifications: Notifications,
    /// Further keys, with their values in TOML.
    pub(super) keys: BTreeMap<&'static str, String>,
    /// Why the section is commented out.
    pub(super) disabled: Vec<Remark>,
}

#[derive(Default)]
pub(super) struct Notifications {
    pub(super) is_off: bool,
    pub(super) is_local_only: bool,
    pub(super) topic: Option<String>,
}

impl Bridge {
    pub(super) fn disable(&mut self, remark: Remark, report: &mut Report) {
        report.warn(&remark.place, format!("{}. The bridge is commented out", remark.reason));
        self.disabled.push(remark);
    }

    pub(super) fn disable_section(&mut self, why: &str, report: &mut Report) {
        self.disable(Remark::at(&self.place, format!("`connection`: {why}")), report);
    }

    pub(super) fn finish(&mut self, report: &mut Report) {
        if !(1..=MAX_ADDRESSES).contains(&self.addresses.len()) {
            self.disable_section(&format!("a bridge needs 1 to {MAX_ADDRESSES} valid addresses"), report);
        } else if !(1..=MAX_TOPICS).contains(&self.topics.len()) {
            self.disable_section(&format!("a bridge needs 1 to {MAX_TOPICS} valid `topic` lines"), report);
        }
        if let Err(remark) = self.tls.check(&self.place, report) {
            self.disable(remark, report);
        }
        if let Some((_, place)) = self.password.take_if(|_| self.username.is_none()) {
            report.note(&place, "the password has no user name, so mosquitto does not send it either");
        }
        if self.client_id.is_none() {
            let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
            self.client_id = Some(format!("{host}.{}", self.connection));
            let why = "`connection`: the client id is HOSTNAME.NAME, with the host name of this machine. If mosquitto \
                       runs on another one or in a container, correct `remote_clientid`";
            report.note(&self.place, why);
        }
        self.set_state_topic(report);
        let why = "`connection`: the bridge has its own queue, which grows until space runs short. New messages are then \
                   refused. `queue_bytes` and `when_full` change this";
        report.note(&self.place, why);
    }

    fn set_state_topic(&mut self, report: &mut Report) {
        let Notifications { is_off, is_local_only, topic } = &self.notifications;
        if *is_off {
            return;
        }
        let default = || format!("$SYS/broker/connection/{}/state", self.client_id.as_deref().unwrap_or_default());
        let topic = topic.clone().unwrap_or_else(default);
        let not_local = "`connection`: brokerd does not publish the bridge's state to its own clients. `brokerctl \
                         bridges list` and the metrics show it";
        if *is_local_only {
            report.warn(&self.place, not_local);
        } else if mqtt::topic::valid_name(&topic) {
            self.keys.insert("state_topic", toml_string(&topic));
            report.note(&self.place, not_local);
        } else {
            report.warn(&self.place, "`connection`: the notification topic is not valid: set `state_topic`");
        }
    }

    /// Whether `other` fetches what this bridge sends. Only MQTT 5 lets brokerd detect such loops.
    pub(super) fn loops_with(&self, other: &Self) -> bool {
        let is_same_login = self.urls() == other.urls() && self.username == other.username;
        let is_fetched = |sent: &Topic| other.topics.iter().any(|fetched| sent.loops_with(fetched));
        is_same_login && !(self.is_v5 && other.is_v5) && self.topics.iter().any(is_fetched)
    }

    fn urls(&self) -> Vec<String> {
        let scheme = if self.tls.is_on() { "mqtts" } else { "mqtt" };
        self.addresses.iter().map(|address| format!("{scheme}://{address}")).collect()
    }

    pub(super) fn into_section(self) -> Section {
        let mut section = Section::new("bridges", self.name.clone());
        match &self.urls()[..] {
            [only] => section.set("address", toml_string(only)),
            urls => section.set("address", toml_list(urls)),
        }
        let topics: String = self.topics.iter().map(|topic| format!("  {},\n", topic.toml())).collect();
        section.set("topic", format!("[\n{topics}]"));
        section.set("protocol", toml_string(if self.is_v5 { "5.0" } else { "3.1.1" }));
        self.client_id.iter().for_each(|id| section.set("remote_clientid", toml_string(id)));
        self.username.iter().for_each(|name| section.set("remote_username", toml_string(name)));
        section.set_secret("remote_password_file", "password", self.password.map(|(password, _)| password));
        self.tls.add_to(&mut section);
        self.keys.into_iter().for_each(|(key, value)| section.set(key, value));
        section.disabled = self.disabled;
        section
    }
}

/// Returns `HOST:PORT`. In mosquitto, the last colon begins the port, which is 1883 by default even with TLS.
pub(crate) fn parse_address(word: &str) -> Option<String> {
    let (host, port) = word.rsplit_once(':').unwrap_or((word, "1883"));
    let port: u16 = port.parse().ok().filter(|port| *port > 0)?;
    if let Ok(ip) = host.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        return Some(format!("[{ip}]:{port}"));
    }
    let is_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    (is_name && (1..=253).contains(&host.len())).then(|| format!("{host}:{port}"))
}

#[test]
fn addresses_have_explicit_ports() {
    for (word, expected) in [("hub", "hub:1883"), ("hub:8883", "hub:8883"), ("::1:1884", "[::1]:1884")] {
        assert_eq!(parse_address(word).as_deref(), Some(expected));
    }
    for word in ["hub:0", ":1883", "mqtt://hub", "ann@hub:1883"] {
        assert_eq!(parse_address(word), None, "{word}");
    }
}
