//! Lets messages flow while a replica is imported. The members first get what only the replica knows: the subscriptions
//! of the failed node, and the messages in its outbox.

use std::sync::Arc;

use brokerd_base::registry::{Audience, Service};
use proto::peer::Call;
use store::{Groups, Note, Page, ReplicaStore, StoreError};
use tokio::time::Instant;

use super::in_doubt::InDoubt;
use super::node::{Handoff, Role, State};
use super::pipeline::pipelined;
use super::read_ahead::{filters_of, read_replica};
use super::replay::{first_page, restore_order};
use super::view::{StoreEntry, View};
use super::wire::Step;
use proto::peer::FilterPage;

/// The sessions that are read at a time, and the bytes of filters in a request.
const PAGE_SESSIONS: usize = 4096;
const PAGE_BYTES: usize = 256 << 10;

impl Handoff {
    /// The store of a simple failover, if this node is its importer.
    pub(super) fn store_to_import<'v>(&self, view: &'v View) -> Option<&'v StoreEntry> {
        view.simple_failover_store().filter(|store| store.importer.as_deref() == Some(self.name()))
    }

    pub(super) async fn seal(self: &Arc<Self>, view: &View) -> Option<()> {
        let Some(store) = self.store_to_import(view) else { return Some(()) };
        // Without the last page, the members stay paused. The import then meets the same error, and reports it.
        self.send_sealed(view, store, &self.replica_of(store)?).await.unwrap_or(Some(()))
    }

    /// `None` if a member has not answered.
    async fn send_sealed(
        self: &Arc<Self>,
        view: &View,
        store: &StoreEntry,
        held: &Arc<dyn ReplicaStore>,
    ) -> Result<Option<()>, StoreError> {
        let (ahead, notes) = read_replica(held, |held| Ok((held.seal()?, held.notes()?))).await?;
        let (first, mut cursor) = self.take_filters(store, held).await;
        let mut unsent = Some(first);
        while let Some(filters) = unsent {
            let next = cursor.read(held, |held, after| {
                let Page { items, next } = held.subscriptions(after, PAGE_SESSIONS)?;
                Ok(Page { items: filters_of(items.iter()), next })
            });
            let (next, sent) = tokio::join!(biased; next, self.send_filters(view, filters));
            if sent.is_none() {
                return Ok(None);
            }
            unsent = next?;
        }
        let finish = async {
            let outbox = self.outbox_messages(&notes, ahead);
            let mut rest = &outbox[..];
            while !rest.is_empty() {
                let page = first_page(rest);
                // A member that could not store a page must not continue as if it had.
                if !self.replay_page(view, page).await? {
                    return Some(());
                }
                rest = &rest[page.len()..];
            }
            self.send_page(view, Vec::new(), true).await
        };
        Ok(finish.await)
    }

    /// The messages for plain subscribers in an outbox whose clock is `ahead`. New messages must not overtake them.
    pub(super) fn outbox_messages(&self, notes: &[Note], ahead: i64) -> Vec<InDoubt> {
        let convert = |note: &Note| {
            let Note::Outbox(row) = note else { return None };
            let expires_at = row.expires_at.map(|at| at.saturating_add_signed(ahead.saturating_neg()));
            let mut one =
                self.in_doubt_from_note(Note::Outbox(store::Unsettled { expires_at, ..row.clone() }), false)?;
            one.groups = Groups::Only(Vec::new()); // their receipts are known after Load
            Some(one).filter(|one| one.replayed.audience == Audience::Everybody)
        };
        let mut outbox = notes.iter().filter_map(convert).collect();
        restore_order(&mut outbox, |one| one.replayed.message.id);
        outbox
    }

    async fn send_filters(self: &Arc<Self>, view: &View, filters: Vec<String>) -> Option<()> {
        let mut filters = filters.into_iter();
        let pages = std::iter::from_fn(|| {
            let (mut page, mut bytes) = (Vec::new(), 0);
            while bytes < PAGE_BYTES
                && let Some(filter) = filters.next()
            {
                bytes += filter.len();
                page.push(filter);
            }
            (!page.is_empty()).then_some(page)
        });
        pipelined(pages, |page| self.send_page(view, page, false)).await
    }

    async fn send_page(self: &Arc<Self>, view: &View, filters: Vec<String>, is_last: bool) -> Option<()> {
        let page = Call::ReplicaFilters(FilterPage { round: view.round, filters, is_last });
        self.request_members(view, |_| true, page).await.map(drop)
    }

    pub(super) fn on_filters(&self, FilterPage { round, filters, is_last }: FilterPage) -> Option<()> {
        let view = self.view().filter(|view| view.round == round)?;
        self.parts.network.seal_routes(&view.simple_failover_store()?.node, filters, is_last);
        Some(())
    }

    /// The next step and the next round both change the target, so the workers pause before either begins.
    pub(super) fn update_importing(&self, state: &mut State, service: Service) {
        let is_importing =
            state.role == Role::Member && service == Service::Paused && state.round.target == Step::Import;
        if std::mem::replace(&mut state.is_importing, is_importing) != is_importing {
            tracing::debug!(is_importing, "messages flow only while the replica is imported");
            self.parts.network.set_importing(is_importing);
        }
    }

    /// An import and the deletion of an outdated store take time in proportion to the store. Neither means that the
    /// quorum is lost. A hanging disk makes both fail anyway.
    pub(super) fn extend_pause(&self, state: &mut State) {
        let Some(view) = state.saved.view.as_ref().filter(|_| state.service == Service::Paused) else { return };
        let contacts = self.parts.network.contacts();
        let is_working = match state.role {
            Role::Joining if view.simple_failover_store().is_some() => super::rejoin::reaches_all(view, &contacts),
            Role::Joining => state.store_down_since.is_none() && super::rejoin::must_clear_store(state, &contacts),
            _ => state.is_importing && self.down_members(state, view, &contacts).is_empty(),
        };
        if is_working {
            state.since = Instant::now();
        }
    }
}
