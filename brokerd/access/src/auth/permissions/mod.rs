//! External authorization sources. A check never waits for a source: it reads the replies that the connection has
//! [cached](DecisionCache). If a reply is missing, the caller [queries the source](Policy::ask) and repeats the check.

mod cache;
mod database_rules;
mod fallback;
pub(super) mod probe;
mod response;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use brokerd_config::{Auth, Authorizer, Authz, NoMatch, attribute_name};
use mqtt::Time;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use self::cache::QueryResult;
pub use self::cache::{AuthzQuery, CacheView, DecisionCache, QueryResults};
use self::fallback::FallbackCache;
pub(super) use self::response::{AuthzReply, has_result};
use super::acl::topic_of;
use super::authorize::Check;
use super::backend::{Backend, Failure, Placeholders, TopicAccess};
use super::file::{AccessError, OnBadFile};
use super::{Action, Credentials, Policy};

/// The limit for one packet, so that a long SUBSCRIBE leaves connections to other clients.
const MAX_CONCURRENT: usize = 8;
/// The time for all queries of one call.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct AuthzSources {
    pub(super) config: Authz,
    pub(super) order: Box<[Source]>,
    pub(super) has_backends: bool,
    /// Whether a client can be denied access although there is no ACL file and no user database.
    pub(super) restricts: bool,
    /// `None` unless `authz.on_down` is `cached`.
    fallback: Option<Arc<FallbackCache>>,
}

pub(super) enum Source {
    File,
    Identities,
    External(ExternalSource),
}

#[derive(Clone)]
pub(super) struct ExternalSource {
    pub(super) backend: Arc<Backend>,
    /// The values that the request contains. A cached reply applies regardless of the other values.
    has_topic: bool,
    has_action: bool,
    has_qos: bool,
    has_retain: bool,
}

impl Default for AuthzSources {
    fn default() -> Self {
        let order = [Source::File, Source::Identities].into();
        Self { config: Authz::default(), order, has_backends: false, restricts: false, fallback: None }
    }
}

impl std::fmt::Debug for AuthzSources {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Permissions").field("has_backends", &self.has_backends).finish_non_exhaustive()
    }
}

impl AuthzSources {
    /// Reads the files of the sources. An unchanged backend keeps its connections, and its cached replies stay valid.
    pub(super) fn read(&self, auth: &Auth, bad: &mut OnBadFile) -> Result<Self, AccessError> {
        let (config, mut order) = (&auth.authz, Vec::new());
        for source in config.order() {
            order.push(match source {
                Authorizer::File => Source::File,
                Authorizer::Identities => Source::Identities,
                Authorizer::Backend(kind) => {
                    let Some(settings) = config.backends.iter().find(|it| it.kind == kind) else { continue };
                    let former = self.backends().find(|it| it.settings.kind == kind);
                    Source::External(ExternalSource {
                        backend: bad.or_previous(Backend::load(settings, former), former.cloned())?,
                        has_topic: settings.uses("topic"),
                        has_action: settings.uses("action") || settings.uses("access"),
                        has_qos: settings.uses("qos"),
                        has_retain: settings.uses("retain"),
                    })
                }
            });
        }
        let has_backends = !config.backends.is_empty();
        let restricts = has_backends || config.no_match == NoMatch::Deny;
        let fallback = self.fallback.clone().or_else(|| FallbackCache::new(auth.cache_size).map(Arc::new));
        let fallback = fallback.filter(|_| !config.stale_for.is_zero());
        Ok(Self { config: config.clone(), order: order.into(), has_backends, restricts, fallback })
    }

    fn finish_query(
        &self,
        question: AuthzQuery,
        client: &Credentials,
        answer: Result<AuthzReply, Failure>,
    ) -> QueryResult {
        if let (Some(fallback), Ok(answer)) = (&self.fallback, &answer)
            && !question.is_simulated
        {
            fallback.insert(&question, client, answer);
        }
        let last = self.fallback.as_ref().filter(|_| answer.is_err()).and_then(|it| it.get(&question, client));
        QueryResult { question, answer, fallback: last }
    }

    pub(super) fn backends(&self) -> impl Iterator<Item = &Arc<Backend>> {
        self.order.iter().filter_map(|source| if let Source::External(it) = source { Some(&it.backend) } else { None })
    }
}

impl<'a> Check<'a> {
    /// The access that an external source is queried about; `None` if external sources do not decide this action.
    pub(super) fn topic(&self, action: Action<'a>) -> Option<TopicAccess<'a>> {
        let is_publish = match action {
            Action::Publish(_) => true,
            Action::Subscribe(_) => false,
            Action::Receive(_) => return None,
        };
        Some(TopicAccess { name: topic_of(action), is_publish, qos: self.qos, retain: self.retain })
    }
}

impl Policy {
    /// Whether a check can have to wait for an external source.
    #[must_use]
    pub const fn has_authorizers(&self) -> bool {
        self.permissions.has_backends
    }

    /// Queries the sources. `client` has the verified user name, and no password.
    pub async fn ask(&self, client: Arc<Credentials>, questions: Vec<AuthzQuery>) -> QueryResults {
        let deadline = Instant::now() + TIMEOUT;
        let (mut waiting, mut running, mut replies) = (questions.into_iter(), JoinSet::new(), Vec::new());
        let mut failure: Option<Failure> = None;
        let is_strict = self.auth().strict;
        loop {
            while running.len() < MAX_CONCURRENT
                && let Some(question) = waiting.next()
            {
                // The other filters of a SUBSCRIBE do not wait for a source that has just failed.
                if let Some(failure) = &failure {
                    replies.push(self.permissions.finish_query(question, &client, Err(failure.clone())));
                    continue;
                }
                let client = client.clone();
                running.spawn(brokerd_base::boxed(async move {
                    let answer = timeout_at(deadline, run_query(&question, &client, is_strict))
                        .await
                        .unwrap_or(Err(Failure::Busy));
                    match &answer {
                        Ok(AuthzReply::Unclear(why)) => {
                            question.source.backend.record_result(Some(&Failure::Down(why.to_string())))
                        }
                        answer => question.source.backend.record_result(answer.as_ref().err()),
                    }
                    (question, answer)
                }));
            }
            let Some(reply) = running.join_next().await else { break };
            let Ok((question, answer)) = reply else { continue }; // a panic there is already in the log
            failure = failure.or_else(|| answer.as_ref().err().cloned());
            replies.push(self.permissions.finish_query(question, &client, answer));
        }
        QueryResults(replies)
    }

    /// Collects all replies for one check, without the cache of a connection. They do not expire in the result.
    pub async fn ask_about(&self, check: &Check<'_>, client: Credentials) -> DecisionCache {
        self.collect_replies(check, client, false).await
    }

    pub(super) async fn collect_replies(
        &self,
        check: &Check<'_>,
        client: Credentials,
        is_trial: bool,
    ) -> DecisionCache {
        let (client, mut decisions) = (Arc::new(client), DecisionCache::default());
        for _ in 0..self.permissions.backends().count() * (1 + self.original_filters(check).len()) {
            let Some(mut question) = self.question(check, CacheView::any(&decisions)) else { break };
            question.is_simulated = is_trial;
            let answers = self.ask(client.clone(), vec![question]).await;
            self.learn(&mut decisions, answers, Time::default());
        }
        decisions
    }

    pub fn learn(&self, decisions: &mut DecisionCache, answers: QueryResults, now: Time) {
        decisions.insert_all(answers, &self.permissions.config, now);
    }

    /// Limits the cache to `authz.cache_size`.
    pub fn trim(&self, decisions: &mut DecisionCache) {
        decisions.trim(self.permissions.config.cache_size);
    }
}

async fn run_query(question: &AuthzQuery, client: &Credentials, is_strict: bool) -> Result<AuthzReply, Failure> {
    let (backend, values) = (
        &question.source.backend,
        Placeholders { client, scope: question.scope.as_deref(), topic: Some(question.topic()) },
    );
    // With an empty text in place of the value, the source would not find the client's denials.
    let is_dropped = |name: &str| {
        values.scope.zip(attribute_name(name)).is_some_and(|(scope, name)| scope.attributes.has_dropped(name))
    };
    if backend.settings.uses_any(is_dropped) {
        return Ok(AuthzReply::Unsendable);
    }
    let Some(request) = backend.build_request(&values) else { return Ok(AuthzReply::Unsendable) };
    let reply = backend.query(request).await?;
    response::parse_reply(&reply, backend.settings.kind, &values, is_strict).map_err(Failure::Down)
}
