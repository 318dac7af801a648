//! Tests replicas that are incomplete, sealed or unreachable.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use super::held::{ChunkAck, Replica, ReplicaStore};
use super::outgoing::{Outgoing, RowChunk};
use super::rows;
use crate::embedded::keys::Table;
use crate::embedded::memory::Memory;

#[test]
fn stale_cursor_is_ignored_after_restart() {
    let copies = Outgoing::default();
    copies.start(crate::legacy::Form::Typed);
    let earlier = copies.cursor().unwrap();
    copies.start(crate::legacy::Form::Typed);
    copies.add_sync_rows(&earlier, b"rows".into(), None);
    assert!(copies.cursor().is_some_and(|cursor| cursor.table == 0 && cursor.after.is_none()));
}

/// The replica writes a commit only when all its chunks have arrived, so no reply may rely on a partial commit.
#[test]
fn partial_commit_is_not_acknowledged() {
    let held = empty_replica();
    let mut commit = Vec::new();
    rows::write(&mut commit, Table::Sessions, b"key", Some(b"value"));
    let (first, rest) = commit.split_at(7);
    assert_eq!(held.take(&chunk(0, first, false), 0).unwrap(), ChunkAck::UpTo(0));
    assert_eq!(held.take(&chunk(7, rest, true), 0).unwrap(), ChunkAck::UpTo(commit.len() as u64));
}

fn empty_replica() -> Replica<Memory> {
    Replica::open(Memory::default(), "replica".into(), true).unwrap()
}

fn chunk(at: u64, rows: &[u8], ends: bool) -> RowChunk {
    RowChunk { at, rows: rows.to_vec().into(), ends, is_whole: false }
}

#[test]
fn sealed_replica_refuses_chunks() {
    let held = empty_replica();
    assert_eq!(held.commits(), None);
    held.take(&RowChunk { is_whole: true, ..chunk(0, &[], true) }, -5).unwrap();
    assert_eq!((held.commits(), held.seal().unwrap()), (Some(0), -5));
    assert_eq!(held.take(&chunk(0, b"rows", false), 0).unwrap(), ChunkAck::Missing);
}

#[test]
fn suspension_fails_pending_replies() {
    let (copies, replies) = (Outgoing::default(), Arc::new(parking_lot::Mutex::new(Vec::new())));
    let ask = |is_local| {
        let replies = replies.clone();
        copies.when_replicated(Box::new(move |is_copied| replies.lock().push(is_copied)), || is_local);
    };
    copies.start(crate::legacy::Form::Typed);
    copies.add_sync_rows(&copies.cursor().unwrap(), b"rows".into(), None);
    ask(false);
    assert!(replies.lock().is_empty());
    copies.suspend(true);
    ask(false);
    ask(true);
    assert_eq!(*replies.lock(), [false, false, true]);
}
