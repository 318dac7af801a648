//! The management API's interface to the stored configuration, and who may change that. An administrator that
//! `stored.writers` does not name must not become a writer, and must not get its secrets.

use std::path::Path;
use std::sync::Arc;

use brokerd_access::identities::{Identities, settings};
use brokerd_base::registry::Boxed;
use brokerd_config::{Running, printable};
use proto::admin::admin_order::What;
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{AdminOrder, node_question};

/// The name under which a link of `brokerctl dashboard` logs in.
pub const LINK_USER: &str = "brokerctl";
/// The stored key of an administrator is this, followed by the name.
const ADMIN_KEY_PREFIX: &str = "a\0";

pub trait ConfigControl: Send + Sync {
    /// `None` for other questions. A change is finished even if the caller stops waiting.
    fn reply(self: Arc<Self>, question: Question, author: String) -> Boxed<'static, Option<Answer>>;
    /// For backups.
    fn table(&self) -> &Identities;
    fn running(&self) -> Arc<Running>;
    /// Whether any stored version has a secret.
    fn has_secrets(&self) -> bool;
    fn is_being_deleted(&self, tenant: &str) -> bool;
}

/// The stored configuration, as an authenticated caller may use it. The role of the caller is checked elsewhere.
pub struct ConfigAccess {
    /// `None` while the node starts or stops.
    pub(super) control: Option<Arc<dyn ConfigControl>>,
    pub(super) caller: String,
    /// Whether the caller is root or the broker's user on this machine, who can also edit its files.
    pub(super) is_local: bool,
}

impl ConfigAccess {
    fn names_writer(&self, name: &str) -> bool {
        self.control.as_ref().is_some_and(|control| control.running().is_writer(name))
    }

    #[must_use]
    pub fn is_writer(&self) -> bool {
        self.is_local || self.names_writer(&self.caller)
    }

    fn require_writer(&self, what: &str) -> Result<(), String> {
        if self.is_writer() {
            return Ok(());
        }
        let caller = printable(&self.caller);
        Err(format!(
            "`{caller}` may not {what}: add the name to `stored.writers` on every node, or use the local admin socket"
        ))
    }

    /// `None` if this node has no stored configuration.
    ///
    /// # Errors
    /// If the question needs a writer, and the caller is none.
    pub async fn ask(&self, question: Question) -> Result<Option<Answer>, String> {
        let Some(control) = self.control.clone() else { return Ok(None) };
        if matches!(question, Question::ConfigChange(_) | Question::BridgeProbe(_)) {
            self.require_writer("change the stored configuration")?;
        }
        Ok(control.reply(question, self.caller.clone()).await)
    }

    /// # Errors
    /// If the request would give the caller the login of a writer, or stored secrets.
    pub fn authorize(&self, question: &node_question::Question) -> Result<(), String> {
        let changes_writer = |order: &AdminOrder| order.what() != What::List && self.names_writer(&order.name);
        let what = match question {
            node_question::Question::Admins(order) if changes_writer(order) => "change a writer",
            node_question::Question::Login(login) if login.order.iter().any(|it| self.names_writer(&it.name)) => {
                "change a writer"
            }
            node_question::Question::Dashboard(_) if self.names_writer(LINK_USER) => {
                "create the login link of a writer"
            }
            node_question::Question::Export(_) if self.control.iter().any(|it| it.has_secrets()) => {
                "export the secrets of stored bridges"
            }
            _ => return Ok(()),
        };
        self.require_writer(what)
    }

    /// Reads the whole archive, unless the caller is a writer.
    pub(super) fn authorize_import(&self, archive: &Path) -> Result<(), String> {
        if self.is_writer() {
            return Ok(());
        }
        let is_guarded = |key: &str| {
            let is_of_writer = key.strip_prefix(ADMIN_KEY_PREFIX).is_some_and(|name| self.names_writer(name));
            is_of_writer || settings::from_archive_key(key).is_some()
        };
        // The import itself refuses a damaged archive.
        let mut rows = store::archive::identities(archive).into_iter().flatten().map_while(Result::ok);
        if rows.any(|(key, _)| is_guarded(&key)) {
            return self.require_writer("import a stored configuration, or its writers");
        }
        Ok(())
    }
}
