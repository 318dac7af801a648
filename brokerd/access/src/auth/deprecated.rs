//! Adapters for programs that were written for version 0.1.0.

use brokerd_config::Authenticator::{Certificate, File, Http, Identities, Jwt, Mysql, Postgres, Redis};

use super::{Access, Remedy};

impl Access {
    /// Like [`Self::login_remedy`], for a listener of `tenant` that uses every configured source.
    #[deprecated(note = "use `login_remedy`, which knows the sources of the listener")]
    #[must_use]
    pub fn remedy(&self, tenant: &str, user: Option<&str>, client_id: &str) -> Remedy {
        let sources = [File, Identities, Certificate, Jwt, Http, Postgres, Mysql, Redis];
        self.remedy_for_sources(&sources, tenant, user, client_id)
    }
}
