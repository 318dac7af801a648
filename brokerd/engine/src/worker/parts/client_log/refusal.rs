//! The reason for refusing or disconnecting a client.

use mqtt::ReasonCode;
use mqtt::codec::Violation;

#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) reason: ReasonCode,
    pub(crate) text: String,
    /// Details for the log only.
    pub(crate) cause: Option<std::borrow::Cow<'static, str>>,
}

impl From<ReasonCode> for Refusal {
    fn from(reason: ReasonCode) -> Self {
        Self { reason, text: reason.text().to_owned(), cause: None }
    }
}

impl From<Violation> for Refusal {
    fn from(violation: Violation) -> Self {
        Self { reason: violation.reason(), text: violation.to_string(), cause: None }
    }
}
