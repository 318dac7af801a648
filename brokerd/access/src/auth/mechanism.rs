//! The interface for mechanisms of enhanced authentication (MQTT 5.0, section 4.12), such as SCRAM. A mechanism never
//! sees packets, and the worker keeps track of whose turn it is.

use std::pin::Pin;

use brokerd_config::Authenticator;

use super::{Authenticated, Credentials, Denied, Principal};

pub trait Mechanism: Send + Sync {
    /// The Authentication Method in CONNECT.
    fn method(&self) -> &str;

    /// Starts a conversation with one client, at its CONNECT or when it authenticates again.
    fn begin(&self) -> Box<dyn Conversation>;

    /// Like [`Self::begin`], with the unauthenticated client's details, such as its address and tenant.
    fn begin_with(&self, _who: Credentials) -> Box<dyn Conversation> {
        self.begin()
    }

    /// Whether listeners with these sources offer this mechanism.
    fn is_of(&self, _sources: &[Authenticator]) -> bool {
        true
    }
}

pub trait Conversation: Send {
    /// Answers data from the client. This runs on a worker's thread, so slow work must run elsewhere in a bounded pool,
    /// as passwords do. If the client runs out of time, the future is dropped.
    fn step<'a>(&'a mut self, data: Option<&'a [u8]>) -> Pin<Box<dyn Future<Output = Step> + Send + 'a>>;

    /// The name that the client claims, until it has proven it. The caller decides whether this client may try.
    fn claims(&self) -> Option<&str> {
        None
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send this data to the client, which must answer.
    Continue(Box<[u8]>),
    Success {
        /// With a password file, the user must be in it, because its lines define which users exist.
        principal: Principal,
        /// The last data for the client.
        data: Option<Box<[u8]>>,
    },
    /// Like `Success`, for a user of the built-in user database, with its login record.
    Proven {
        proven: Authenticated,
        /// The last data for the client.
        data: Option<Box<[u8]>>,
    },
    /// Authentication failed. The client is not told why.
    Failure,
    /// Authentication failed, with the same reason code as for user name and password.
    Denied(Denied),
}
