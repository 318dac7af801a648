use brokerd_config::{self as config, printable};

use super::Access;
use super::backend::Backend;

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
        let rules = self.rules();
        let of_jwt = rules.logins.jwt.as_ref().and_then(|jwt| {
            let place = match jwt.settings.keys.as_ref()? {
                config::Keys::File(path) => path.display().to_string(),
                config::Keys::Url(url) => url.base.clone(), // the path may contain a secret
            };
            Some(FailingSource { key: "auth.jwt.keys", place: printable(&place), why: jwt.last_error.lock().clone()? })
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
