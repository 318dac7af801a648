//! Reads the sessions of a replica while its owner is suspected. Detecting a failure takes seconds, in which the
//! importer would otherwise be idle. Nothing is written, so a false suspicion costs only CPU time and memory.

use std::collections::VecDeque;
use std::sync::Arc;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::Service;
use mqtt::session::Granted;
use store::{Page, ReplicaStore, SessionHead, Sid, StoreError};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::early_routes::{EarlyRoutes, RoutePage, routes_of};
use super::node::{Handoff, State};
use super::timeouts;
use super::view::StoreEntry;

/// The sessions that are read, and later loaded by the workers, at a time.
pub(super) const PAGE_SESSIONS: usize = 3000;
/// Reading ahead ends after this many sessions and queue entries. The import reads the rest.
const MAX_ITEMS: usize = 1_000_000;

/// Where the next page of sessions begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Cursor {
    #[default]
    Start,
    After(Sid),
    End,
}

impl Cursor {
    /// Reads the page at the cursor on another thread, and advances. `None` at the end.
    pub(super) async fn read<T: Send + 'static>(
        &mut self,
        held: &Arc<dyn ReplicaStore>,
        read: fn(&dyn ReplicaStore, Option<Sid>) -> PageResult<T>,
    ) -> Result<Option<Vec<T>>, StoreError> {
        let after = match *self {
            Self::Start => None,
            Self::After(sid) => Some(sid),
            Self::End => return Ok(None),
        };
        let Page { items, next } = read_replica(held, move |held| read(held, after)).await?;
        *self = next.map_or(Self::End, Self::After);
        Ok(Some(items))
    }
}

type PageResult<T> = Result<Page<T, Sid>, StoreError>;

/// The sessions of a replica: first those that are in memory, then those after the cursor.
#[derive(Default)]
pub(super) struct SessionPages {
    pages: VecDeque<Vec<SessionHead>>,
    cursor: Cursor,
}

impl SessionPages {
    pub(super) async fn next(&mut self, held: &Arc<dyn ReplicaStore>) -> Result<Option<Vec<SessionHead>>, StoreError> {
        match self.pages.pop_front() {
            None => self.cursor.read(held, |held, after| held.sessions(after, PAGE_SESSIONS)).await,
            page => Ok(page),
        }
    }
}

/// The first sessions of a replica.
pub(super) struct ReadAhead {
    replica: u64,
    /// The position of the replica's stream before the first read. Any later chunk makes the sessions outdated.
    position: u64,
    sessions: SessionPages,
    /// The filters of these sessions, until the step Seal takes them.
    filters: Option<Vec<String>>,
}

impl ReadAhead {
    fn is_current(&self, store: &StoreEntry, position: Option<u64>) -> bool {
        has_replica(store, self.replica) && position == Some(self.position)
    }
}

impl Handoff {
    pub(super) async fn read_ahead(self: Arc<Self>) {
        loop {
            let (owner, replica) = self.wait_for(|state| self.suspect(state)).await;
            let (mut routes, (pages_tx, pages_rx)) =
                (EarlyRoutes::default(), mpsc::channel(MAX_ITEMS.div_ceil(PAGE_SESSIONS)));
            tokio::select! {
                biased;
                () = self.follow_suspicion(replica, pages_tx) => {}
                () = routes.announce(&self, &owner, pages_rx) => {}
            }
            if let Some(unused) = self.state.lock().read_ahead.take() {
                drop(brokerd_base::blocking(move || drop(unused)));
            }
            routes.withdraw_unused(&self).await;
        }
    }

    /// Completes when the owner of the replica is back, or when its failover has ended.
    async fn follow_suspicion(&self, replica: u64, routes: mpsc::Sender<RoutePage>) {
        let read = async {
            sleep(timeouts::READ_AHEAD_DELAY).await;
            self.read_first_sessions(replica, |page| drop(routes.try_send(routes_of(page)))).await; // the import reports errors
            std::future::pending().await
        };
        let is_decided = |state: &State| self.suspect(state).is_none_or(|(_, id)| id != replica).then_some(());
        tokio::select! { biased; () = self.wait_for(is_decided) => {} () = read => {} }
        self.wait_for(|state| (!self.imports(state, replica)).then_some(())).await;
    }

    /// The only member without a link, and its replica, if that is on this node.
    fn suspect(&self, state: &State) -> Option<(String, u64)> {
        let view = state.view_as_member().filter(|_| state.service != Service::Refusing)?;
        let is_linked = |name: &str| name == self.name() || state.links.0.iter().any(|link| link.0 == name);
        let mut suspects = view.members.iter().filter(|member| !is_linked(&member.name));
        let suspect = suspects.next().filter(|_| suspects.next().is_none())?;
        let replica = view.store(suspect.store)?.replica.as_ref()?.id;
        state.replicas.contains_key(&replica).then(|| (suspect.name.clone(), replica))
    }

    fn imports(&self, state: &State, replica: u64) -> bool {
        let mut stores = state.view_as_member().into_iter().flat_map(|view| &view.stores);
        stores.any(|store| store.importer.as_deref() == Some(self.name()) && has_replica(store, replica))
    }

    pub(super) async fn read_first_sessions(&self, replica: u64, on_page: impl Fn(&[SessionHead])) -> Option<()> {
        let held = self.state.lock().replicas.get(&replica)?.data.clone();
        let position = position_of(&held).await?;
        let empty = ReadAhead { replica, position, sessions: SessionPages::default(), filters: Some(Vec::new()) };
        self.state.lock().read_ahead = Some(empty);
        let (mut unread, mut items) = (SessionPages::default(), 0);
        while items < MAX_ITEMS
            && let Some(page) = unread.next(&held).await.ok()?
        {
            on_page(&page);
            items += page.iter().map(|head| 1 + head.queue.len()).sum::<usize>();
            let filters =
                filters_of(page.iter().flat_map(|head| &head.record).flat_map(|record| &record.subscriptions));
            let mut state = self.state.lock();
            let ahead = state.read_ahead.as_mut()?;
            ahead.filters.as_mut()?.extend(filters);
            ahead.sessions.pages.push_back(page);
            ahead.sessions.cursor = unread.cursor;
        }
        self.add_to_metric(Counter::ReadAheadFull, (items >= MAX_ITEMS).into());
        tracing::debug!(items, "read the replica of a suspected node");
        Some(())
    }

    /// The filters of a sealed replica that were read ahead, and where the others begin.
    pub(super) async fn take_filters(&self, store: &StoreEntry, held: &Arc<dyn ReplicaStore>) -> (Vec<String>, Cursor) {
        let position = position_of(held).await;
        let mut state = self.state.lock();
        let ahead = state.read_ahead.as_mut().filter(|ahead| ahead.is_current(store, position));
        ahead.and_then(|ahead| Some((ahead.filters.take()?, ahead.sessions.cursor))).unwrap_or_default()
    }

    /// All sessions of a sealed replica.
    pub(super) async fn take_sessions(&self, store: &StoreEntry, held: &Arc<dyn ReplicaStore>) -> SessionPages {
        let position = position_of(held).await;
        let ahead = self.state.lock().read_ahead.take();
        ahead.filter(|ahead| ahead.is_current(store, position)).map(|ahead| ahead.sessions).unwrap_or_default()
    }
}

fn has_replica(store: &StoreEntry, id: u64) -> bool {
    store.replica.as_ref().is_some_and(|replica| replica.id == id)
}

async fn position_of(held: &Arc<dyn ReplicaStore>) -> Option<u64> {
    read_replica(held, |held| Ok(held.position())).await.ok()?
}

pub(super) async fn read_replica<T: Send + 'static>(
    held: &Arc<dyn ReplicaStore>,
    read: impl FnOnce(&dyn ReplicaStore) -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let held = held.clone();
    brokerd_base::blocking(move || read(&*held)).await.map_err(|aborted| StoreError::Down(aborted.to_string()))?
}

/// The unique filters, in the form that routes use. They keep their order, in which they lie in memory.
pub(super) fn filters_of<'a>(subscriptions: impl Iterator<Item = &'a Granted>) -> Vec<String> {
    let mut seen = platform::hash::HashSet::default();
    let filters = subscriptions.map(|it| it.exclusive().unwrap_or(&it.filter));
    filters.filter(|filter| seen.insert(*filter)).map(str::to_owned).collect()
}
