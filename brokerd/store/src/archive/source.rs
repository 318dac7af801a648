//! What an export reads.

use mqtt::MessageId;

use crate::ReplicaStore;
use crate::backend::{Delayed, Page, SessionHead, Stored};
use crate::error::StoreError;
use crate::front::Store;
use crate::record::Sid;

#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Store(&'a Store),
    /// Its reads block.
    Replica(&'a dyn ReplicaStore),
}

impl<'a> Source<'a> {
    /// A replica has no retained messages, and no session moves to it.
    pub(super) const fn store(self) -> Option<&'a Store> {
        if let Self::Store(store) = self { Some(store) } else { None }
    }

    pub(super) async fn sessions(self, after: Option<Sid>, limit: usize) -> Result<Page<SessionHead, Sid>, StoreError> {
        match self {
            Self::Store(store) => store.scan_sessions(after, limit, true).await,
            Self::Replica(replica) => replica.sessions(after, limit),
        }
    }

    pub(super) async fn fetch(
        self,
        sid: Sid,
        after: u64,
        limit: usize,
        bytes: usize,
    ) -> Result<Vec<Stored>, StoreError> {
        match self {
            Self::Store(store) => store.fetch(sid, after, limit, bytes).await,
            Self::Replica(replica) => replica.fetch(sid, after, limit, bytes),
        }
    }

    pub(super) async fn delayed(
        self,
        after: Option<MessageId>,
        limit: usize,
    ) -> Result<Page<Delayed, MessageId>, StoreError> {
        match self {
            Self::Store(store) => store.scan_delayed(after, limit).await,
            Self::Replica(replica) => replica.delayed(after, limit),
        }
    }
}
