//! Finds tenants that have shared their topics or client ids so far. The defaults would isolate them, which ends their
//! sessions, so the operator has to choose with a key.
//! docs/contributing/decisions/0087-a-tenant-is-isolated-by-default.md

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::Path;

use brokerd_access::auth::Identity;
use brokerd_admin::grpc::Asker;
use brokerd_config::{
    DEFAULT_MOUNTPOINT, Listener, ListenerScope, Listeners, SEPARATE_CLIENT_IDS, Setting, TenantRoots, Tenants,
};
use brokerd_engine::worker::session_owner;
use store::archive::{ArchiveError, ClientData, client_data};
use store::{Delayed, Retained, SessionRecord, Store, StoreError, successor_id};

use crate::broker::stored_config::settings_of;

const PAGE_SIZE: usize = 1000;

/// The keys that are not set, but would change what the data belongs to.
struct OpenChoices<'a> {
    listeners: &'a Listeners,
    tenants: &'a Tenants,
    roots: TenantRoots,
    /// The keys of listeners.
    mountpoints: BTreeSet<String>,
    has_client_ids: bool,
}

impl<'a> OpenChoices<'a> {
    /// `None` if the operator has set all keys, or the node has no tenants.
    fn new(listeners: &'a Listeners, tenants: &'a Tenants) -> Option<Self> {
        let is_implied =
            tenants.are_separate_ids_implied || listeners.scopes().any(|scope| scope.is_mountpoint_implied);
        let roots = listeners.tenant_roots();
        is_implied.then(|| Self { listeners, tenants, roots, mountpoints: BTreeSet::new(), has_client_ids: false })
    }

    fn add_mountpoints(&mut self, is_affected: impl Fn(&ListenerScope) -> bool) {
        for (section, Listener { scope, .. }) in self.listeners.iter() {
            if scope.is_mountpoint_implied && is_affected(scope) {
                self.mountpoints.insert(format!("{section}.mountpoint"));
            }
        }
    }

    fn add_owner(&mut self, owner: &Identity) {
        if owner.mountpoint().is_none() {
            self.add_mountpoints(|scope| scope.serves(owner.tenant()));
        }
    }

    fn add_session(&mut self, record: SessionRecord) {
        if successor_id(&record.client_id).is_some() {
            return; // it has ended already
        }
        let owner = session_owner(record);
        self.add_owner(&owner);
        self.has_client_ids |=
            self.tenants.are_separate_ids_implied && !owner.tenant().is_empty() && !owner.has_separate_id();
    }

    fn add_delayed(&mut self, delayed: &Delayed) {
        self.add_owner(&Identity::of_stored_owner(delayed.principal.as_deref(), Ipv4Addr::UNSPECIFIED.into()));
    }

    fn add_retained(&mut self, retained: &Retained) {
        let Some(message) = retained.message.as_ref().filter(|message| !message.metadata().is_rule_output) else {
            return;
        };
        let tenant = message.tenant();
        if !tenant.is_empty() && self.roots.tenant_of(&retained.topic) != Some(tenant) {
            self.add_mountpoints(|scope| scope.serves(tenant));
        }
    }

    async fn add_store(&mut self, store: &Store) -> Result<(), StoreError> {
        let mut next = Some(None);
        while let Some(after) = next {
            let page = store.scan_sessions(after, PAGE_SIZE, false).await?;
            page.items.into_iter().filter_map(|head| head.record).for_each(|record| self.add_session(record));
            next = page.next.map(Some);
        }
        let mut next = Some(None);
        while let Some(after) = next {
            let page = store.scan_delayed(after, PAGE_SIZE).await?;
            page.items.iter().for_each(|delayed| self.add_delayed(delayed));
            next = page.next.map(Some);
        }
        let mut next = Some(None);
        while let Some(after) = next {
            let page = store.scan_retained(after, PAGE_SIZE).await?;
            page.items.iter().for_each(|retained| self.add_retained(retained));
            next = page.next.map(Some);
        }
        Ok(())
    }

    /// A missing mountpoint counts like an empty one.
    fn add_peer(&mut self, settings: &[Setting]) {
        let value = |key: &str| settings.iter().find(|it| it.key == key).map(|it| it.value.trim_matches('"'));
        let listeners = settings.iter().filter(|it| it.key.starts_with("listeners."));
        for (section, tenant) in listeners.filter_map(|it| Some((it.key.strip_suffix(".tenant")?, value(&it.key)?))) {
            if value(&format!("{section}.mountpoint")).is_none_or(str::is_empty) {
                self.add_mountpoints(|scope| tenant.starts_with("${") || scope.serves(tenant));
            }
            self.has_client_ids |= self.tenants.are_separate_ids_implied && value(SEPARATE_CLIENT_IDS) != Some("true");
        }
    }

    /// `what` says where the tenants were found. `None` if nothing was found.
    fn refusal(&self, what: &str) -> Option<String> {
        let keys = |mountpoint: &str, are_separate: bool| {
            let mountpoints = self.mountpoints.iter().map(|key| format!("`{key} = \"{mountpoint}\"`"));
            // The sessions that need this key may be on other nodes, so one refusal names it too.
            let client_ids =
                self.tenants.are_separate_ids_implied.then(|| format!("`{SEPARATE_CLIENT_IDS} = {are_separate}`"));
            mountpoints.chain(client_ids).collect::<Vec<_>>().join(", ")
        };
        let consequence = match self.mountpoints.is_empty() {
            true => {
                "their clients get new sessions, and their queues when they subscribe again with the same mountpoint"
            }
            false => "their clients get new sessions, without their queues and retained messages",
        };
        (self.has_client_ids || !self.mountpoints.is_empty()).then(|| {
            format!(
                "{what} tenants that were not isolated, and tenants are isolated by default now. Choose for all nodes. To \
                 isolate them, set {}: {consequence}. To keep them as they are, set {}",
                keys(DEFAULT_MOUNTPOINT, true),
                keys("", false)
            )
        })
    }
}

/// Returns why this configuration must not be used with the store.
pub(in crate::broker) async fn in_store(
    listeners: &Listeners,
    tenants: &Tenants,
    store: &Store,
) -> Result<Option<String>, StoreError> {
    let Some(mut choices) = OpenChoices::new(listeners, tenants) else { return Ok(None) };
    choices.add_store(store).await?;
    Ok(choices.refusal("the store has data of"))
}

/// Like [`in_store`], for a checked archive. Blocks.
pub(in crate::broker) fn in_archive(
    listeners: &Listeners,
    tenants: &Tenants,
    archive: &Path,
) -> Result<Option<String>, ArchiveError> {
    let Some(mut choices) = OpenChoices::new(listeners, tenants) else { return Ok(None) };
    for data in client_data(archive)? {
        match data? {
            ClientData::Session(record) => choices.add_session(*record),
            ClientData::Retained(retained) => choices.add_retained(&retained),
            ClientData::Delayed(delayed) => choices.add_delayed(&delayed),
        }
    }
    Ok(choices.refusal("the archive has data of"))
}

/// Like [`in_store`], for the running nodes. A node that stops gives them its sessions, so its own store proves nothing.
pub(in crate::broker) async fn on_peers(listeners: &Listeners, tenants: &Tenants, asker: &Asker) -> Option<String> {
    let mut choices = OpenChoices::new(listeners, tenants)?;
    for node in asker.serving_peers() {
        choices.add_peer(&settings_of(asker, &node).await.unwrap_or_default());
        if let Some(refusal) = choices.refusal(&format!("the node {node} serves")) {
            return Some(refusal);
        }
    }
    None
}

/// Whether a listener gets the default mountpoint, which it has not had so far.
pub(in crate::broker) fn implies_new_mountpoint(old: &Listeners, new: &Listeners) -> bool {
    let mut implied = new.0.iter().filter(|(_, listener)| listener.scope.is_mountpoint_implied);
    implied.any(|(key, listener)| old.0.get(key).is_none_or(|old| old.scope != listener.scope))
}
