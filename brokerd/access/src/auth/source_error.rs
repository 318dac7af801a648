use brokerd_config::{self as config, printable};
use parking_lot::Mutex;

use super::Access;
use super::backend::Backend;

/// The error of the last attempt; `None` if it succeeded.
#[derive(Default)]
pub(super) struct LastError(Mutex<Option<String>>);

impl LastError {
    pub(super) fn set(&self, why: Option<&String>) {
        *self.0.lock() = why.map(|why| printable(why));
    }

    pub(super) fn is_clear(&self) -> bool {
        self.0.lock().is_none()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailingSource {
    pub key: &'static str,
    /// The file or URL.
    pub place: String,
    pub why: String,
}

impl Access {
    #[must_use]
    pub fn silent(&self) -> Vec<FailingSource> {
        let url = |url: &config::Url| format!("{}{}", url.base, url.path);
        let rules = self.rules();
        let of_jwt = rules.logins.jwt.as_ref().and_then(|jwt| {
            let place = match jwt.key_source()? {
                config::Keys::File(path) => path.display().to_string(),
                config::Keys::Url(it) => url(it),
            };
            Some(FailingSource {
                key: "auth.jwt.keys",
                place: printable(&place),
                why: jwt.last_error.0.lock().clone()?,
            })
        });
        let of_backend = |backend: &std::sync::Arc<Backend>| {
            let (why, settings) = (backend.alarm_cause()?, &backend.settings);
            Some(FailingSource { key: settings.kind.key(settings.role), place: settings.place(), why })
        };
        let backends = rules.logins.backends.iter().map(|login| &login.backend).chain(rules.permissions.backends());
        of_jwt
            .into_iter()
            .chain(backends.filter_map(of_backend))
            .chain(rules.logins.files.empty_files(&rules))
            .collect()
    }
}
