//! Decides at the start whether this node may use its database, and records the node or its cluster as the owner.

use std::time::Duration;

use brokerd_admin::health::Readiness;
use store::{Store, StoreError};
use tokio::time::{Instant, sleep};

use super::record::{Admission, Credentials, Owner, Refusal};
use super::{LocalTables, REFRESH_INTERVAL};
use crate::broker::heartbeats::Heartbeats;
use crate::broker::open_store::retry_store;

/// Every running node writes a heartbeat within this time.
const SILENCE: Duration = Duration::from_secs(3);
/// How long a new member waits for a standalone node that is restarting as the first member.
const GROWTH_TIMEOUT: Duration = Duration::from_secs(10);
const PAGE_SIZE: usize = 1000;

pub(super) enum Error {
    Refused(Refusal),
    Store(StoreError),
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

pub(super) struct Applicant<'a> {
    pub(super) store: &'a Store,
    pub(super) readiness: &'a Readiness,
    pub(super) credentials: &'a Credentials,
    pub(super) tables: &'a LocalTables,
    /// Whether the data directory was last used with this kind of database.
    pub(super) has_used_backend: bool,
}

impl Applicant<'_> {
    /// Returns the owner's token. Of several nodes that start at once, the store lets one replace the record. The others
    /// are then judged by the new record.
    pub(super) async fn acquire(&self) -> Result<u64, Error> {
        let claim = self.credentials.to_owner(platform::random(), 0, self.tables.may_have_rows());
        let growth_deadline = Instant::now() + GROWTH_TIMEOUT;
        let mut stored = self.read().await?;
        // One attempt follows a lost race, and one a late heartbeat of the previous process.
        for _ in 0..3 {
            let mut owner = stored.as_deref().map(Owner::decode).transpose()?;
            while self.awaits_first_member(owner.as_ref()) && Instant::now() < growth_deadline {
                sleep(REFRESH_INTERVAL).await;
                stored = self.read().await?;
                owner = stored.as_deref().map(Owner::decode).transpose()?;
            }
            let is_free = match &owner {
                Some(owner) => match self.credentials.admission(owner, self.tables.has_rows())? {
                    Admission::Join => return Ok(owner.token),
                    Admission::Restart => true,
                    Admission::TakeOver => self.await_silence(Some(owner)).await?,
                },
                None => self.check_unowned().await?,
            };
            if is_free {
                let replace = async || self.store.replace_owner_record(stored.clone(), claim.encode()).await;
                retry_store(self.readiness, replace).await?;
            }
            stored = self.read().await?;
            if stored == Some(claim.encode()) {
                return Ok(claim.token);
            }
        }
        Err(Refusal::InUse.into())
    }

    async fn read(&self) -> Result<Option<Vec<u8>>, StoreError> {
        retry_store(self.readiness, async || self.store.owner_record().await).await
    }

    fn awaits_first_member(&self, owner: Option<&Owner>) -> bool {
        let admission = owner.map(|owner| self.credentials.admission(owner, self.tables.has_rows()));
        !self.credentials.is_standalone() && matches!(admission, Some(Err(Refusal::OtherNode { .. })))
    }

    /// Fails if a node is using the store. Returns false if another starting node has become the owner meanwhile.
    async fn await_silence(&self, owner: Option<&Owner>) -> Result<bool, Error> {
        let mut heartbeats = Heartbeats::default();
        self.poll(&mut heartbeats).await?;
        if owner.is_none() && heartbeats.names().next().is_none() {
            return Ok(true);
        }
        tracing::info!("checking that no other broker uses the store");
        sleep(SILENCE).await;
        self.poll(&mut heartbeats).await?;
        let now = self.read().await?.as_deref().map(Owner::decode).transpose()?;
        if now.as_ref().map(|now| now.token) != owner.map(|owner| owner.token) {
            return Ok(false);
        }
        if now.as_ref() != owner || heartbeats.names().any(|node| !heartbeats.is_silent(node)) {
            return Err(Refusal::InUse.into());
        }
        Ok(true)
    }

    async fn poll(&self, heartbeats: &mut Heartbeats) -> Result<(), StoreError> {
        retry_store(self.readiness, async || {
            heartbeats.poll_at_once();
            heartbeats.poll(self.store).await
        })
        .await
    }

    /// A store may have sessions but no owner record. A cluster takes it as it is, because it upgrades one
    /// node at a time. A standalone node would adopt all its sessions, so it needs a sign that they are its own.
    async fn check_unowned(&self) -> Result<bool, Error> {
        if !self.credentials.is_standalone() {
            return Ok(true);
        }
        if !self.has_used_backend
            && let Some(node) = retry_store(self.readiness, async || self.foreign_node().await).await?
        {
            return Err(Refusal::OtherNode { node }.into());
        }
        self.await_silence(None).await
    }

    /// The owner of the newest session, unless a session belongs to this node.
    async fn foreign_node(&self) -> Result<Option<String>, StoreError> {
        let mut other = None;
        let mut after = None;
        loop {
            let mut page = self.store.scan_sessions(after, PAGE_SIZE, false).await?;
            if page.items.iter().any(|head| *head.node == *self.credentials.node) {
                return Ok(None);
            }
            other = page.items.pop().map(|head| head.node.into()).or(other);
            after = page.next;
            if after.is_none() {
                return Ok(other);
            }
        }
    }
}
