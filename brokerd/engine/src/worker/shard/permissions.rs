//! A worker's state for external sources of permissions, and its way to ask them.

use std::sync::Arc;

use brokerd_access::auth::{Answers, Credentials, Decisions, Question, Verdict};
use brokerd_base::metrics::Metric;
use platform::hash::HashMap;

use super::Shard;
use super::mailbox::Mail;
use super::reviews::Reviews;
use super::undecided::Undecided;

#[derive(Default)]
pub(crate) struct Permissions {
    /// The verdict about the PUBLISH that the worker is handling.
    pub(crate) publication: Verdict,
    /// The answers about the subscription that an operator is making. Its client may be offline.
    pub(crate) for_operator: Option<Decisions>,
    pub(crate) last_id: u64,
    pub(crate) reviews: Reviews,
    pub(crate) undecided: Undecided,
    /// Resumes the connections that wait for the undecided publications of their predecessors.
    pub(crate) behind: HashMap<Arc<str>, Resume>,
}

type Resume = Box<dyn FnOnce(&mut Shard) + Send>;

/// The worker never waits: a task asks, and posts the answers.
pub(crate) fn ask(
    shard: &Shard,
    client: Credentials,
    questions: Vec<Question>,
    then: impl FnOnce(&mut Shard, Answers) + Send + 'static,
) {
    shard.counters.add(Metric::AuthorizationAsked, questions.len() as u64);
    let (rules, shared, worker) = (shard.rules.clone(), shard.shared.clone(), shard.worker);
    shard.runtime.spawn(brokerd_base::boxed(async move {
        let answers = rules.ask(client.into(), questions).await;
        let tell = move |shard: &mut Shard| {
            shard.begin_turn();
            shard.counters.add(Metric::AuthorizationErrors, answers.errors() as u64);
            then(shard, answers);
        };
        shared.boxes.of(worker).post(Mail::Ask(Box::new(tell)));
    }));
}
