//! Enhanced authentication (5.0 section 4.12): the method, whose turn it is, and the limits of an exchange. A mechanism
//! checks the data.

use std::sync::Arc;

use super::{Closing, Event, Outputs, Session, SessionLimits};
use crate::codec::{self, AuthOut, Violation};
use crate::packet::Auth;
use crate::{ReasonCode, Time};

/// The limit for packets from the client in one exchange, CONNECT included. Known mechanisms need two or three.
const MAX_ROUNDS: u8 = 16;
/// The limit for Authentication Data in one exchange, in bytes, both directions together.
const MAX_BYTES: usize = 128 * 1024;

/// The answer of a mechanism to the client's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The client must send more data.
    Continue(Box<[u8]>),
    /// The client is authenticated. The data, if any, ends the exchange.
    Success(Option<Box<[u8]>>),
    /// The client is not authenticated.
    Failure,
}

/// The authentication method of a connection, and the current exchange.
#[derive(Debug)]
pub struct Authentication {
    method: Arc<str>,
    exchange: Option<Exchange>,
}

#[derive(Debug)]
struct Exchange {
    /// Whether the mechanism is working, so that the client must wait.
    is_verifying: bool,
    rounds: u8,
    bytes: usize,
    deadline: Time,
}

impl Authentication {
    /// Begins the exchange for a CONNECT with a method. The mechanism receives its data.
    #[must_use]
    pub fn begin(method: Arc<str>, data: Option<&[u8]>, deadline: Time) -> Self {
        let bytes = data.map_or(0, <[u8]>::len);
        Self { method, exchange: Some(Exchange { is_verifying: true, rounds: 1, bytes, deadline }) }
    }

    pub(super) const fn completed(method: Arc<str>) -> Self {
        Self { method, exchange: None }
    }

    pub(super) fn method(&self) -> &str {
        &self.method
    }

    /// Checks an AUTH packet. Its data is for the mechanism.
    ///
    /// # Errors
    /// It is not the client's turn, or the exchange exceeds a limit.
    pub fn received(&mut self, auth: &Auth<'_>, deadline: Time) -> Result<(), Violation> {
        if auth.method != Some(&*self.method) {
            return Err(Violation::AuthMethodChanged); // [MQTT-4.12.0-5, 4.12.1-1]
        }
        let bytes = auth.data.map_or(0, <[u8]>::len);
        match (auth.reason, &mut self.exchange) {
            (ReasonCode::ReAuthenticate, None) => {
                self.exchange = Some(Exchange { is_verifying: true, rounds: 1, bytes, deadline });
                Ok(())
            }
            (ReasonCode::ContinueAuthentication, Some(exchange)) if !exchange.is_verifying => {
                exchange.is_verifying = true;
                exchange.rounds += 1;
                exchange.count_bytes(bytes)
            }
            _ => Err(Violation::UnexpectedAuth),
        }
    }

    /// Appends an AUTH packet that asks the client for more data.
    ///
    /// # Errors
    /// The exchange exceeds a limit, or the client does not accept so large a packet.
    pub fn go_on(&mut self, data: &[u8], limit: Option<u32>, wire: &mut Vec<u8>) -> Result<(), Violation> {
        let exchange = self.exchange.as_mut().ok_or(Violation::UnexpectedAuth)?;
        exchange.is_verifying = false;
        exchange.count_bytes(data.len())?;
        self.send_auth(ReasonCode::ContinueAuthentication, Some(data), limit, wire)
    }

    fn send_auth(
        &self,
        reason: ReasonCode,
        data: Option<&[u8]>,
        limit: Option<u32>,
        wire: &mut Vec<u8>,
    ) -> Result<(), Violation> {
        let auth = AuthOut { reason, method: &self.method, data };
        if codec::auth(wire, &auth, limit) { Ok(()) } else { Err(Violation::AnswerTooLarge) }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.exchange.as_ref().map(|exchange| exchange.deadline)
    }

    fn is_verifying(&self) -> bool {
        self.exchange.as_ref().is_some_and(|exchange| exchange.is_verifying)
    }
}

impl Exchange {
    const fn count_bytes(&mut self, bytes: usize) -> Result<(), Violation> {
        self.bytes += bytes;
        if self.rounds > MAX_ROUNDS || self.bytes > MAX_BYTES { Err(Violation::AuthTooLong) } else { Ok(()) }
    }
}

impl Session {
    pub(super) fn handle_auth(
        &mut self,
        auth: &Auth<'_>,
        limits: &SessionLimits,
        now: Time,
        out: &mut Outputs,
    ) -> Result<(), Violation> {
        let connection = self.connection.as_mut();
        let authentication = connection.and_then(|connection| connection.authentication.as_mut());
        // [MQTT-4.12.0-7]
        authentication.ok_or(Violation::UnexpectedAuth)?.received(auth, now.after_millis(limits.auth_timeout))?;
        let begins = auth.reason == ReasonCode::ReAuthenticate;
        out.events.push(Event::Authenticate { begins, data: auth.data.map(Into::into) });
        Ok(())
    }

    /// Handles the mechanism's answer to [`Event::Authenticate`].
    pub fn authenticated(&mut self, verdict: Verdict, out: &mut Outputs) {
        let Some(connection) = self.connection.as_mut() else { return };
        let limit = Some(connection.maximum_packet_size);
        let Some(authentication) = connection.authentication.as_mut().filter(|it| it.is_verifying()) else { return };
        let answered = match verdict {
            Verdict::Continue(data) => authentication.go_on(&data, limit, &mut out.wire),
            Verdict::Success(data) => {
                authentication.exchange = None;
                authentication.send_auth(ReasonCode::Success, data.as_deref(), limit, &mut out.wire)
            }
            Verdict::Failure => {
                out.events.push(Event::Close(Closing::Server(ReasonCode::NotAuthorized))); // [MQTT-4.12.1-2]
                return;
            }
        };
        if let Err(violation) = answered {
            out.events.push(Event::Close(Closing::Violation(violation)));
        }
    }
}
