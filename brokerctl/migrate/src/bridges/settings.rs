//! The effect of each line in a `connection` section. `SettingEffect::Closes` disables the bridge, not a listener.

use super::super::global::boolean;
use super::super::lines::Line;
use super::super::paths::Paths;
use super::super::report::SettingEffect;
use super::bridge::{Bridge, parse_address};
use super::tls::with_bool;
use super::topics::Topic;

/// Stores a value that takes the rest of its line.
fn store_text(line: &Line, into: &mut Option<String>) -> SettingEffect {
    if !(1..=65_535).contains(&line.value.len()) || line.value.contains('\0') {
        return SettingEffect::Closes("the value is empty or not valid in MQTT".into());
    }
    *into = Some(line.value.clone());
    SettingEffect::Same
}

fn store_flag(into: &mut bool, value: bool) -> SettingEffect {
    *into = value;
    SettingEffect::Same
}

impl Bridge {
    /// `None` if the setting is not about bridges.
    pub(super) fn apply(&mut self, line: &Line, paths: &Paths) -> Option<SettingEffect> {
        Some(match &*line.name {
            "address" | "addresses" => self.set_addresses(line),
            "topic" => match Topic::translate(&line.value) {
                Some((topic, effect)) => {
                    self.topics.push(topic);
                    effect
                }
                None => SettingEffect::Lost("brokerd does not accept this line, so its topics are not bridged".into()),
            },
            "remote_clientid" | "clientid" => store_text(line, &mut self.client_id),
            "remote_username" | "username" => store_text(line, &mut self.username),
            "remote_password" | "password" => self.set_password(line),
            "bridge_protocol_version" => self.set_protocol(line.word()),
            "cleansession" => match self.set_flag("clean_session", line) {
                SettingEffect::Same if boolean(line.word()) == Some(true) => {
                    SettingEffect::Note("applies only to the remote broker. brokerd keeps the bridge's own queue".into())
                }
                effect => effect,
            },
            "try_private" => match self.set_flag("try_private", line) {
                SettingEffect::Same if boolean(line.word()) == Some(false) => SettingEffect::Note(
                    "in MQTT 3.1.1, brokerd then refuses topics that go both ways. Remove the key if the bridge has one".into(),
                ),
                effect => effect,
            },
            "bridge_outgoing_retain" => self.set_flag("outgoing_retain", line),
            "keepalive_interval" => self.set_keepalive(line.word()),
            "bridge_max_packet_size" => self.set_max_packet_size(line.word()),
            "notifications" => with_bool(line, |is_on| store_flag(&mut self.notifications.is_off, !is_on)),
            "notifications_local_only" => with_bool(line, |is_on| store_flag(&mut self.notifications.is_local_only, is_on)),
            "notification_topic" => store_text(line, &mut self.notifications.topic),
            _ => return self.tls.apply(line, paths).or_else(|| unsupported_setting(line)),
        })
    }

    fn set_addresses(&mut self, line: &Line) -> SettingEffect {
        let words = line.value.split_whitespace().take_while(|word| !word.starts_with('#'));
        let Some(addresses) = words.map(parse_address).collect() else {
            return SettingEffect::Closes("expected HOST or HOST:PORT".into());
        };
        self.addresses = addresses;
        if self.addresses.len() < 2 {
            return SettingEffect::Same;
        }
        let why = "each new connection goes to the first address that works, and stays there until it fails";
        SettingEffect::Note(why.into())
    }

    fn set_password(&mut self, line: &Line) -> SettingEffect {
        if !files::secrets(&line.value).is_ok_and(|secrets| secrets == [&*line.value]) {
            let why = "in a password file, brokerd would take this password for a comment, a quotation or a \
                       variable. Choose another one, and set `remote_password_file`";
            return SettingEffect::Closes(why.into());
        }
        self.password = Some((line.value.clone(), line.place.clone()));
        SettingEffect::Same
    }

    fn set_protocol(&mut self, word: &str) -> SettingEffect {
        self.is_v5 = word == "mqttv50";
        match word {
            "mqttv50" | "mqttv311" => SettingEffect::Same,
            "mqttv31" => SettingEffect::Lost("the bridge uses MQTT 3.1.1 instead of 3.1".into()),
            _ => SettingEffect::Closes("expected mqttv50, mqttv311 or mqttv31".into()),
        }
    }

    fn set_flag(&mut self, key: &'static str, line: &Line) -> SettingEffect {
        with_bool(line, |is_on| {
            self.keys.insert(key, is_on.to_string());
            SettingEffect::Same
        })
    }

    fn set_keepalive(&mut self, word: &str) -> SettingEffect {
        let Ok(seconds) = word.parse::<u16>() else {
            return SettingEffect::Closes("expected 5 to 65535 seconds".into());
        };
        // mosquitto raises lower values too.
        self.keys.insert("keepalive", seconds.max(5).to_string());
        SettingEffect::Same
    }

    fn set_max_packet_size(&mut self, word: &str) -> SettingEffect {
        match word.parse::<u32>() {
            Ok(0) => self.keys.remove("max_packet_size"),
            Ok(bytes @ 128..) => self.keys.insert("max_packet_size", bytes.min(256 << 20).to_string()),
            _ => return SettingEffect::Closes("brokerd needs 0, or at least 128 bytes".into()),
        };
        SettingEffect::Same
    }
}

fn unsupported_setting(line: &Line) -> Option<SettingEffect> {
    let (note, lost) = (|why: &str| SettingEffect::Note(why.into()), |why: &str| SettingEffect::Lost(why.into()));
    let if_on = |effect| with_bool(line, |is_on| if is_on { effect } else { SettingEffect::Same });
    Some(match &*line.name {
        "start_type" if line.word() == "automatic" => SettingEffect::Same,
        "start_type" => lost("the bridge stays connected, and always reconnects"),
        "idle_timeout" | "threshold" => note("applies only to `start_type lazy`, which brokerd does not have"),
        "restart_timeout" => note("brokerd chooses the delays between its attempts"),
        "round_robin" => if_on(lost("each new connection tries the addresses in order, beginning with the first")),
        "local_cleansession" => if_on(lost("brokerd always keeps the bridge's queue")),
        "local_clientid" | "local_username" | "local_password" => {
            note("a bridge does not log in to brokerd. Only its `topic` lines limit it")
        }
        "bridge_attempt_unsubscribe" | "bridge_reload_type" | "bridge_max_topic_alias" => {
            note("brokerd has no such setting")
        }
        "bridge_tcp_keepalive" | "bridge_tcp_user_timeout" => note("`keepalive` and `timeout` detect dead connections"),
        "bridge_receive_maximum" | "bridge_session_expiry_interval" => lost("brokerd chooses this value"),
        "bridge_bind_address" => SettingEffect::Closes("brokerd cannot choose the local address of a bridge".into()),
        name if name.starts_with("bridge_") => {
            SettingEffect::Closes("this unknown setting may restrict the bridge".into())
        }
        _ => return None,
    })
}
