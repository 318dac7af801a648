//! Settings that apply to the whole broker, with mosquitto's defaults where brokerd's would be stricter.

use std::collections::BTreeMap;

use super::lines::first_word;
use super::log::{Level, log_dest};
use super::report::SettingEffect;

/// The largest packet in MQTT, which is mosquitto's default.
const MAX_PACKET: u64 = 268_435_460;
/// The limit without a setting. With larger packets, brokerd needs higher limits for its queues.
const DEFAULT_PACKET_LIMIT: u64 = 8 << 20;
/// brokerd does not accept a lower packet size limit.
const MIN_PACKET_LIMIT: u64 = 256;
/// The default of mosquitto 2.1.
const PACKET_LIMIT_2_1: u64 = 2_000_000;
pub(super) const FOREVER: u64 = 4_294_967_295;
/// brokerd's largest limits, which stand for no limit.
pub(super) const MAX_COUNT: u64 = 1_000_000_000;
const MAX_BYTES: u64 = 1 << 40;
const MAX_TOML_TABLES: usize = 256;

/// brokerd's limits that neither mosquitto nor EMQX has by default: the section, the key and its default.
const EXTRA_LIMITS: [(&str, &str, &str); 6] = [
    ("persistence", "max_offline_sessions", "1000000"),
    ("persistence", "max_retained", "1000000"),
    ("persistence", "max_retained_bytes", "1GiB"),
    ("mqtt", "max_delayed", "100000"),
    ("mqtt", "max_delayed_bytes", "64MiB"),
    ("node", "max_memory", "80 % of the memory"),
];

#[derive(Clone, Debug, Default)]
pub(super) struct GlobalSettings {
    /// Values in TOML, by section and key.
    keys: BTreeMap<(&'static str, &'static str), String>,
    /// Lists of tables, in TOML.
    tables: String,
    /// Whether there are bans, which brokerd stores in the built-in user database.
    pub(super) needs_user_database: bool,
    /// `auth.lower_case_hashes`
    pub(super) needs_lower_case_hashes: bool,
    packet_limit: Option<u64>,
    level: Level,
}

impl GlobalSettings {
    /// By default, mosquitto and EMQX limit only the number of queued messages.
    pub(super) fn without_byte_limit() -> Self {
        let mut global = Self::default();
        global.set("persistence", "queue_bytes", "\"1TiB\"");
        global
    }

    /// mosquitto's defaults, where brokerd's differ.
    pub(super) fn for_mosquitto() -> Self {
        let mut global = Self::without_byte_limit();
        global.set("persistence", "when_full", "\"drop_newest\"");
        global.set("mqtt", "max_packet_size", DEFAULT_PACKET_LIMIT);
        global.set("mqtt", "deny_action", "\"ignore\"");
        global
    }

    pub(super) fn set(&mut self, section: &'static str, key: &'static str, value: impl ToString) {
        self.keys.insert((section, key), value.to_string());
    }

    pub(super) fn set_if_some(&mut self, section: &'static str, key: &'static str, value: Option<impl ToString>) {
        if let Some(value) = value {
            self.set(section, key, value);
        }
    }

    pub(super) fn get(&self, section: &'static str, key: &'static str) -> Option<u64> {
        self.keys.get(&(section, key))?.parse().ok()
    }

    /// Adds all tables of a list, or none. Returns whether it added them.
    pub(super) fn add_toml_tables(&mut self, name: &str, tables: Option<Vec<String>>) -> bool {
        let Some(tables) = tables.filter(|tables| tables.len() <= MAX_TOML_TABLES) else { return false };
        self.tables.extend(tables.iter().map(|table| format!("\n[[{name}]]\n{table}")));
        true
    }

    /// Names the limits on stored messages that the other broker does not have.
    pub(super) fn extra_limits_note(&self) -> String {
        let unset = EXTRA_LIMITS.iter().filter(|(section, key, _)| !self.keys.contains_key(&(section, key)));
        let limits: Vec<_> = unset.map(|(section, key, default)| format!("`{section}.{key}` ({default})")).collect();
        format!("brokerd has further limits: {}", limits.join(", "))
    }

    /// `None` if this is a setting of another kind.
    pub(super) fn apply(&mut self, name: &str, value: &str) -> Option<SettingEffect> {
        let word = first_word(value);
        let done = match name {
            "log_dest" => return Some(log_dest(word)),
            "log_type" => {
                let (filter, effect) = self.level.add(word);
                self.set("log", "filter", filter);
                return Some(effect);
            }
            "persistent_client_expiration" => self.set_expiry(word),
            "persistence" => boolean(word).map(|is_on| {
                self.set("persistence", "backend", if is_on { "\"disk\"" } else { "\"memory\"" });
            }),
            "queue_qos0_messages" => boolean(word).map(|is_on| self.set("persistence", "queue_qos0", is_on)),
            "retain_available" => boolean(word).map(|is_on| self.set("mqtt", "retain_available", is_on)),
            "max_packet_size"
            | "message_size_limit"
            | "max_inflight_messages"
            | "max_keepalive"
            | "max_queued_bytes"
            | "max_queued_messages"
            | "max_qos"
            | "max_topic_alias"
            | "max_topic_alias_broker"
            | "memory_limit"
            | "sys_interval" => {
                let Ok(number) = word.parse() else { return Some(invalid(name, "is not a number")) };
                return Some(self.set_number(name, number));
            }
            _ => return None,
        };
        Some(done.map_or_else(|| invalid(name, "has an invalid value"), |()| SettingEffect::Same))
    }

    fn set_number(&mut self, name: &str, number: u64) -> SettingEffect {
        let or = |none: u64| if number == 0 { none } else { number };
        match name {
            "max_packet_size" | "message_size_limit" if number == 0 => {}
            "max_packet_size" | "message_size_limit" => return self.limit_packets(name, number.min(MAX_PACKET)),
            "max_inflight_messages" => self.set("mqtt", "max_inflight", or(65_535).min(65_535)),
            "max_keepalive" => self.set("mqtt", "max_keep_alive", number.min(65_535)),
            "max_queued_bytes" if number == 0 => self.set("persistence", "queue_bytes", MAX_BYTES),
            "max_queued_bytes" => {
                self.set("persistence", "queue_bytes", number.clamp(1024, MAX_BYTES));
                let why = "brokerd also counts topics and its own overhead, so a queue holds fewer messages";
                return SettingEffect::Note(format!("`{name}`: {why}"));
            }
            "max_queued_messages" => self.set("persistence", "queue_depth", or(MAX_COUNT).min(MAX_COUNT)),
            "memory_limit" => self.set("node", "max_memory", number.min(MAX_BYTES)),
            "sys_interval" => self.set("sys", "interval", format!("\"{}s\"", number.min(86_400))),
            // These apply to one listener in mosquitto.
            "max_qos" => return self.lower_mqtt_limit(name, "max_qos", number.min(2), 2),
            "max_topic_alias_broker" => {
                return self.lower_mqtt_limit(name, "topic_alias_out", number.min(65_535), 65_535);
            }
            _ => return self.lower_mqtt_limit(name, "topic_alias_maximum", number.min(65_535), 65_535),
        }
        SettingEffect::Same
    }

    /// Applies the default packet size limit. Returns a note if it differs from mosquitto's.
    pub(super) fn default_packet_limit(&mut self, is_2_1: bool) -> Option<&'static str> {
        if self.packet_limit.is_none() && is_2_1 {
            self.limit_packets("max_packet_size", PACKET_LIMIT_2_1);
        }
        let why = "without `max_packet_size`, mosquitto 2.0 accepts packets of 256 MiB, and mosquitto 2.1 of 2 MB. \
                   brokerd.toml sets the limit to 8 MiB";
        self.packet_limit.is_none().then_some(why)
    }

    fn limit_packets(&mut self, name: &str, number: u64) -> SettingEffect {
        if number < MIN_PACKET_LIMIT {
            return invalid(name, "brokerd cannot limit packets to less than 256 bytes");
        }
        let limit = self.packet_limit.map_or(number, |other| other.min(number));
        self.packet_limit = Some(limit);
        self.set("mqtt", "max_packet_size", limit);
        if name == "max_packet_size" {
            return SettingEffect::Same;
        }
        let why = "brokerd limits the whole packet, not only its payload, and closes the connection of its sender";
        SettingEffect::Note(format!("`{name}`: {why}"))
    }

    fn lower_mqtt_limit(&mut self, name: &str, key: &'static str, number: u64, most: u64) -> SettingEffect {
        let before = self.get("mqtt", key).unwrap_or(most);
        self.set("mqtt", key, number.min(before));
        SettingEffect::Note(format!("`{name}`: `mqtt.{key}` applies to all listeners"))
    }

    fn set_expiry(&mut self, word: &str) -> Option<()> {
        const DAY: u64 = 86_400;
        let unit = word.chars().last()?;
        let seconds = match unit {
            's' => 1,
            'h' => 3600,
            'd' => DAY,
            'w' => 7 * DAY,
            'm' => 30 * DAY,
            'y' => 365 * DAY,
            _ => return None,
        };
        let number: u64 = word.strip_suffix(unit)?.parse().ok().filter(|number| *number > 0)?;
        let time = number.saturating_mul(seconds).min(FOREVER);
        self.set("mqtt", "session_expiry", time);
        self.set("mqtt", "max_session_expiry", time);
        Some(())
    }

    /// The sections with their keys.
    pub(super) fn sections(&self) -> String {
        let (mut text, mut last) = (String::new(), "");
        for ((section, key), value) in &self.keys {
            if *section != last {
                text += &format!("\n[{section}]\n");
                last = section;
            }
            text += &format!("{key} = {value}\n");
        }
        text + &self.tables
    }
}

pub(super) fn boolean(word: &str) -> Option<bool> {
    match word {
        "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}

/// mosquitto does not start with such a value, so its meaning is unknown.
pub(super) fn invalid(name: &str, why: &str) -> SettingEffect {
    SettingEffect::Closes(format!("`{name}`: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_and_units_mean_the_same_as_in_mosquitto() {
        let mut global = GlobalSettings::for_mosquitto();
        for (name, value) in [
            ("max_inflight_messages", "0"),
            ("max_queued_messages", "0"),
            ("max_packet_size", "5000"),
            ("message_size_limit", "0"),
            ("persistent_client_expiration", "2m"),
            ("persistence", "true"),
            ("log_type", "notice # x"),
            ("log_type", "error"),
        ] {
            assert_eq!(global.apply(name, value), Some(SettingEffect::Same), "{name}");
        }
        let expected = "\n[log]\nfilter = \"info\"\n\n[mqtt]\ndeny_action = \"ignore\"\nmax_inflight = 65535\n\
                        max_packet_size = 5000\nmax_session_expiry = 5184000\nsession_expiry = 5184000\n\n\
                        [persistence]\nbackend = \"disk\"\nqueue_bytes = \"1TiB\"\nqueue_depth = 1000000000\n\
                        when_full = \"drop_newest\"\n";
        assert_eq!(global.sections(), expected);
    }

    #[test]
    fn untranslatable_limits_close_the_listeners() {
        for (name, value) in [("max_packet_size", "100"), ("message_size_limit", "x"), ("persistence", "yes")] {
            assert!(
                matches!(GlobalSettings::for_mosquitto().apply(name, value), Some(SettingEffect::Closes(_))),
                "{name}"
            );
        }
    }
}
