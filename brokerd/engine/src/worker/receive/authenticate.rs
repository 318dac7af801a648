//! Re-authentication of connected clients. The mechanism runs in a task and answers through the mailbox.

use std::time::Duration;

use brokerd_access::auth::{Conversation, Credentials, Identity, Standing, Step};
use brokerd_base::metrics::Metric;
use brokerd_base::registry::Epoch;
use mqtt::session::Verdict;
use tokio::time::timeout;

use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::shard::mailbox::Mail;

impl Shard {
    pub(crate) fn authenticate(&mut self, slot: u32, begins: bool, data: Option<Box<[u8]>>) {
        self.counters.inc(Metric::AuthReceived);
        let shared = self.shared.clone();
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        let method = entry.session.connection().and_then(|connection| connection.authentication_method());
        let mechanism = method.and_then(|method| shared.access.mechanism(method));
        let kept = entry.conn.as_mut().and_then(|conn| conn.access.as_mut()?.conversation.take());
        let who = entry.conn.as_ref().map(|conn| {
            let (connected, client_id) = (&conn.connected, entry.session.client_id().clone());
            Credentials::of_stranger(&connected.through().config, client_id, connected.peer().ip())
        });
        let conversation = match begins {
            true => mechanism.map(|mechanism| mechanism.begin_with(who.unwrap_or_default())),
            false => kept,
        };
        let (session, epoch) = (entry.handle(slot), entry.epoch);
        let Some(mut conversation) = conversation else {
            return self.answered(slot, Verdict::Failure);
        };
        let (worker, most) = (self.worker, Duration::from_millis(shared.settings.session.auth_timeout));
        let asking = async move {
            let step = timeout(most, conversation.step(data.as_deref())).await.unwrap_or(Step::Failure);
            let tell = move |shard: &mut Self| shard.mechanism_said(session, epoch, conversation, step);
            shared.boxes.of(worker).post(Mail::Ask(Box::new(tell)));
        };
        // Only one task per connection, because a further AUTH before the answer is a protocol error.
        drop(self.runtime.spawn(brokerd_base::boxed(asking)));
        self.arm(slot);
    }

    fn mechanism_said(
        &mut self,
        session: SessionHandle,
        epoch: Epoch,
        conversation: Box<dyn Conversation>,
        step: Step,
    ) {
        self.begin_turn();
        let entry = self.sessions.get_mut(session).filter(|entry| entry.epoch == epoch);
        let Some(entry) = entry else { return };
        let Some(conn) = &mut entry.conn else { return };
        let verdict = match step {
            Step::Continue(data) => {
                conn.access.get_or_insert_default().conversation = Some(conversation);
                Verdict::Continue(data)
            }
            // The identity must not change, because the session belongs to its first owner.
            Step::Success { principal, data } if principal == entry.identity.principal => Verdict::Success(data),
            Step::Proven { proven, data } if proven.principal == entry.identity.principal => {
                let mut identity = Identity::proven(proven, entry.identity.ip());
                self.rules.add_client_rules(entry.session.client_id(), &mut identity);
                // The identity may have been revoked while the mechanism was working.
                if self.rules.standing(entry.session.client_id(), &identity) == Standing::Stands {
                    entry.identity = identity; // the previous token or certificate may expire now
                    self.set_quota(session.slot);
                    crate::worker::subscribe::review::begin(self, session.slot);
                    Verdict::Success(data)
                } else {
                    Verdict::Failure
                }
            }
            Step::Success { .. } | Step::Proven { .. } | Step::Failure | Step::Denied(_) => Verdict::Failure,
        };
        self.answered(session.slot, verdict);
    }

    pub(crate) fn answered(&mut self, slot: u32, verdict: Verdict) {
        self.counters.inc(match &verdict {
            Verdict::Continue(_) => Metric::AuthSent,
            Verdict::Success(_) => Metric::AuthenticationSuccess,
            Verdict::Failure => Metric::AuthenticationFailure,
        });
        self.step(slot, |session, _, _, out| session.authenticated(verdict, out));
        self.carry_out(slot);
    }
}
