//! `log_dest` and `log_type`

use super::report::SettingEffect;

/// The levels of `log.filter`, in TOML.
const LEVELS: [&str; 4] = ["\"error\"", "\"warn\"", "\"info\"", "\"debug\""];

/// The most verbose level that a `log_type` names.
#[derive(Clone, Debug, Default)]
pub(super) struct Level(usize);

impl Level {
    pub(super) fn add(&mut self, log_type: &str) -> (&'static str, SettingEffect) {
        let (level, effect) = match log_type {
            "none" | "error" => (0, SettingEffect::Same),
            "warning" => (1, SettingEffect::Same),
            "notice" | "information" => (2, SettingEffect::Same),
            "all" | "debug" => (3, SettingEffect::Same),
            "subscribe" | "unsubscribe" | "websockets" => {
                (2, SettingEffect::Note("`log_type`: brokerd logs this only at the level `debug`".into()))
            }
            _ => (2, SettingEffect::Lost("`log_type`: mosquitto has no such type".into())),
        };
        self.0 = self.0.max(level);
        (LEVELS[self.0], effect)
    }
}

pub(super) fn log_dest(word: &str) -> SettingEffect {
    match word {
        "stderr" => SettingEffect::Same,
        "topic" => SettingEffect::Lost("`log_dest`: brokerd does not publish its log".into()),
        _ => SettingEffect::Note(
            "`log_dest`: brokerd logs only to standard error, which the service manager can store".into(),
        ),
    }
}
