//! The requests of [`brokerd_base::registry::batch`] between nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use brokerd_base::registry::batch::{self, MAX_SESSIONS, Moved};
use brokerd_base::registry::{Boxed, Deletion, Epoch, Fetch, Fetched, Owned};
use prost::Message;
use proto::claims::batch::Kind;
use proto::claims::{self as pb, Batch, reply};
use proto::peer::Call;
use tokio::time::Instant;

use super::wire::{check_page, owned_from_wire, owned_to_wire};
use super::{Claims, fetching};
use crate::AskError;

/// The timeouts of a whole move and of one step. A failover may have to wait for a step.
const OFFER_TIMEOUT: Duration = Duration::from_secs(30);
const STEP_TIMEOUT: Duration = Duration::from_secs(4);
/// Limits the size of a response. Sessions may have grown since their offer, and those that do not fit are not moved.
const MAX_BYTES: usize = 6 << 20;

fn new_batch(kind: Kind, sessions: Vec<Owned>) -> Batch {
    Batch { kind: kind.into(), sessions: owned_to_wire(sessions), ..Batch::default() }
}

impl Claims {
    /// The error is [`Moved::No`] if the node has refused the request.
    async fn send_batch(&self, node: &str, request: Batch, timeout: Duration) -> Result<Batch, Moved> {
        let counts = (request.sessions.len(), request.fetches.len());
        let request = Batch { hlc: self.clock.now(), ..request };
        let answer = match node == self.node {
            true => self.on_batch(node, request).await.ok_or(Moved::No)?,
            false if !self.peers.is_linked(node) => return Err(Moved::No),
            false => match self.peers.request(node, Call::SessionBatch(request), timeout).await {
                Ok(answer) => Batch::decode(answer).map_err(|_| Moved::Unknown)?,
                Err(AskError::Declined(_)) => return Err(Moved::No),
                Err(_) => return Err(Moved::Unknown),
            },
        };
        let is_valid = (answer.results.len(), answer.pages.len()) == counts && self.clock.merge(answer.hlc).is_ok();
        is_valid.then_some(answer).ok_or(Moved::Unknown)
    }

    pub(super) async fn on_batch(&self, from: &str, request: Batch) -> Option<Batch> {
        let Batch { hlc, kind, sessions, fetches, .. } = request;
        let epochs = sessions.iter().map(|one| one.epoch).chain(fetches.iter().map(|one| one.epoch));
        self.clock.merge(epochs.fold(hlc, u64::max)).ok()?;
        check_page(&sessions).ok().filter(|()| fetches.len() <= MAX_SESSIONS)?;
        let (workers, sessions, mut answer) =
            (self.owners.get()?.batches()?, owned_from_wire(sessions), Batch::default());
        match Kind::try_from(kind).ok()? {
            Kind::Offer if !self.peers.is_draining() => {
                let code = |moved| match moved {
                    Moved::No => 0,
                    Moved::Yes => 1,
                    _ => 2,
                };
                answer.results = workers.take(from.to_owned(), sessions).await.into_iter().map(code).collect();
            }
            Kind::Claim if self.await_sync(Instant::now() + STEP_TIMEOUT / 4).await && !self.may_miss_sessions() => {
                let grant = |one| self.engine.lock().reassign(from, one).unwrap_or_default().0;
                answer.results = sessions.into_iter().map(grant).collect();
            }
            Kind::Fetch => {
                answer.pages =
                    encode_pages(workers.pages(fetches.into_iter().map(fetching::decode_fetch).collect()).await)
            }
            Kind::Delete => {
                answer.results =
                    workers.delete(sessions).await?.iter().map(|it| u64::from(*it == Deletion::Deleted)).collect()
            }
            _ => return None,
        }
        Some(Batch { hlc: self.clock.now(), ..answer })
    }
}

fn encode_pages(pages: Vec<Fetched>) -> Vec<pb::Page> {
    let mut bytes = 0;
    let write_one = |fetched| match fetching::encode_page(fetched) {
        reply::What::Page(page) if bytes < MAX_BYTES => {
            bytes += page.encoded_len();
            page
        }
        _ => pb::Page { how: pb::page::How::Busy.into(), ..pb::Page::default() },
    };
    pages.into_iter().map(write_one).collect()
}

impl batch::Peers for Claims {
    fn offer(&self, to: String, sessions: Vec<Owned>) -> Boxed<'_, Vec<Moved>> {
        Box::pin(async move {
            let count = sessions.len();

            let read = |code| match code {
                0 => Moved::No,
                1 => Moved::Yes,
                _ => Moved::Unknown,
            };
            let answer = self.send_batch(&to, new_batch(Kind::Offer, sessions), OFFER_TIMEOUT).await;
            answer.map_or_else(|moved| vec![moved; count], |answer| answer.results.into_iter().map(read).collect())
        })
    }

    fn claim(&self, sessions: Vec<Owned>) -> Boxed<'_, Vec<Result<Epoch, Moved>>> {
        let (view, mut granted) = (self.engine.lock().view(), vec![Err(Moved::No); sessions.len()]);
        Box::pin(async move {
            let mut parts = BTreeMap::<&str, (Vec<usize>, Vec<Owned>)>::new();
            for (place, one) in sessions.into_iter().enumerate() {
                parts.entry(view.registrar(&one.client_id)).or_default().extend([(place, one)]);
            }
            let mut asked = tokio::task::JoinSet::new();
            for (registrar, (places, part)) in parts {
                let (Some(claims), registrar) = (self.this.upgrade(), registrar.to_owned()) else { break };
                let ask = async move {
                    (places, claims.send_batch(&registrar, new_batch(Kind::Claim, part), STEP_TIMEOUT).await)
                };
                asked.spawn_on(brokerd_base::boxed(ask), &self.runtime);
            }
            while let Some(Ok((places, answer))) = asked.join_next().await {
                for (at, place) in places.into_iter().enumerate() {
                    granted[place] = match answer.as_ref().map(|answer| (answer.results[at], answer.hlc)) {
                        Ok((0, _)) => Err(Moved::No),
                        Ok((epoch, now)) if epoch <= now => Ok(Epoch(epoch)),
                        Ok(_) => Err(Moved::Unknown),
                        Err(moved) => Err(*moved),
                    };
                }
            }
            granted
        })
    }

    fn fetch(&self, from: String, fetches: Vec<Fetch>) -> Boxed<'_, Option<Vec<Fetched>>> {
        let encoded = fetches.iter().map(fetching::encode_fetch).collect();
        let request = Batch { fetches: encoded, ..new_batch(Kind::Fetch, Vec::new()) };
        Box::pin(async move {
            let answer = self.send_batch(&from, request, STEP_TIMEOUT).await.ok()?;
            answer.pages.into_iter().map(fetching::decode_page).collect()
        })
    }

    fn delete(&self, at: String, sessions: Vec<Owned>) -> Boxed<'_, Option<Vec<Deletion>>> {
        let read = |code| if code == 0 { Deletion::Refused } else { Deletion::Deleted };
        Box::pin(async move {
            let answer = self.send_batch(&at, new_batch(Kind::Delete, sessions), STEP_TIMEOUT).await.ok()?;
            Some(answer.results.into_iter().map(read).collect())
        })
    }
}
