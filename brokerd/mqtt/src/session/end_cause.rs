//! Why a connection has ended, in one word. The words are those of EMQX.

use super::Closing;
use crate::ReasonCode;

/// Sessions store the numbers, so only append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "`CAUSES` describes them")]
pub enum EndCause {
    Normal = 1,
    WithWill,
    Lost,
    ProtocolError,
    Redirected,
    Discarded,
    TakenOver,
    Kicked,
    KeepAliveTimeout,
    NotAuthorized,
    Banned,
    ShuttingDown,
    Busy,
    QuotaExceeded,
    InternalError,
    NodeFailed,
}

/// In the order of the numbers.
const CAUSES: [(EndCause, &str, &str); 16] = [
    (EndCause::Normal, "normal", "the client sent DISCONNECT"),
    (
        EndCause::WithWill,
        "disconnect_with_will_message",
        "the client sent DISCONNECT with an error code, or asked for its will",
    ),
    (EndCause::Lost, "tcp_closed", "the connection was lost without a DISCONNECT"),
    (EndCause::ProtocolError, "protocol_error", "the client violated the protocol or a limit"),
    (EndCause::Redirected, "use_another_server", "the node sent the client to another node"),
    (EndCause::Discarded, "discarded", "another connection used its client id, with a clean start"),
    (EndCause::TakenOver, "takenover", "another connection used its client id"),
    (EndCause::Kicked, "kicked", "an operator disconnected the client"),
    (EndCause::KeepAliveTimeout, "keepalive_timeout", "the client was silent for longer than its keep alive allows"),
    (EndCause::NotAuthorized, "not_authorized", "the client lacked a permission, or its login has ended"),
    (EndCause::Banned, "banned", "the client was banned"),
    (EndCause::ShuttingDown, "server_shutting_down", "its node or listener was stopped"),
    (EndCause::Busy, "server_busy", "its node was overloaded, suspended, or without a majority"),
    (EndCause::QuotaExceeded, "quota_exceeded", "a queue, the store or a limit had no room"),
    (EndCause::InternalError, "internal_error", "the node closed the connection"),
    (EndCause::NodeFailed, "node_failed", "its node failed"),
];

impl EndCause {
    /// `is_discarding` means that a clean start closes the earlier connection of its client.
    #[must_use]
    pub const fn of(closing: Closing, is_discarding: bool) -> Self {
        match closing {
            Closing::Normal => Self::Normal,
            Closing::WithWill => Self::WithWill,
            Closing::Lost => Self::Lost,
            Closing::Violation(_)
            | Closing::Server(ReasonCode::TopicNameInvalid | ReasonCode::PayloadFormatInvalid) => Self::ProtocolError,
            Closing::Redirected => Self::Redirected,
            Closing::Server(ReasonCode::SessionTakenOver) if is_discarding => Self::Discarded,
            Closing::Server(ReasonCode::SessionTakenOver) => Self::TakenOver,
            Closing::Server(ReasonCode::AdministrativeAction) => Self::Kicked,
            Closing::Server(ReasonCode::KeepAliveTimeout) => Self::KeepAliveTimeout,
            Closing::Server(ReasonCode::NotAuthorized) => Self::NotAuthorized,
            Closing::Server(ReasonCode::Banned) => Self::Banned,
            Closing::Server(ReasonCode::ServerShuttingDown) => Self::ShuttingDown,
            Closing::Server(ReasonCode::ServerBusy) => Self::Busy,
            Closing::Server(ReasonCode::QuotaExceeded) => Self::QuotaExceeded,
            Closing::Server(_) => Self::InternalError,
        }
    }

    /// The inverse of `as u8`.
    #[must_use]
    pub fn from_number(number: u32) -> Option<Self> {
        CAUSES.get(number.checked_sub(1)? as usize).map(|(cause, ..)| *cause)
    }

    /// For programs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        CAUSES[self as usize - 1].1
    }

    /// For people.
    #[must_use]
    pub const fn text(self) -> &'static str {
        CAUSES[self as usize - 1].2
    }
}

#[test]
fn numbers_do_not_change() {
    assert_eq!([EndCause::Normal, EndCause::KeepAliveTimeout, EndCause::NodeFailed].map(|it| it as u32), [1, 9, 16]);
    assert!(CAUSES.iter().all(|(cause, ..)| EndCause::from_number(*cause as u32) == Some(*cause)));
    assert_eq!([0, 17].map(EndCause::from_number), [None, None]);
}
