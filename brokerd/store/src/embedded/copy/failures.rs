//! Tests replicas that are incomplete, sealed or unreachable.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use super::held::{Held, Tables, Taken};
use super::outgoing::{Outgoing, Piece};
use super::rows;
use crate::embedded::keys::Table;
use crate::embedded::memory::Memory;

#[test]
fn rows_that_were_read_for_an_earlier_copy_are_not_in_the_next() {
    let copies = Outgoing::default();
    copies.start();
    let earlier = copies.cursor().unwrap();
    copies.start();
    copies.read(&earlier, b"rows", None);
    assert!(copies.cursor().is_some_and(|cursor| cursor.table == 0 && cursor.after.is_none()));
}

/// The replica writes a commit only when all its chunks have arrived, so no reply may rely on a partial commit.
#[test]
fn a_part_of_a_commit_does_not_count_as_held() {
    let held = empty();
    let mut commit = Vec::new();
    rows::write(&mut commit, Table::Sessions, b"key", Some(b"value"));
    let (first, rest) = commit.split_at(7);
    assert_eq!(held.take(&piece(0, first, false), 0).unwrap(), Taken::UpTo(0));
    assert_eq!(held.take(&piece(7, rest, true), 0).unwrap(), Taken::UpTo(commit.len() as u64));
}

fn empty() -> Tables<Memory> {
    Tables::open(Memory::default(), "replica".into(), true).unwrap()
}

fn piece(at: u64, rows: &[u8], ends: bool) -> Piece {
    Piece { at, rows: rows.to_vec().into(), ends, is_whole: false }
}

#[test]
fn sealed_replica_takes_nothing() {
    let held = empty();
    assert_eq!(held.commits(), None);
    held.take(&Piece { is_whole: true, ..piece(0, &[], true) }, -5).unwrap();
    assert_eq!((held.commits(), held.seal().unwrap()), (Some(0), -5));
    assert_eq!(held.take(&piece(0, b"rows", false), 0).unwrap(), Taken::Missing);
}

#[test]
fn suspension_fails_what_waits_for_the_replica() {
    let (copies, replies) = (Outgoing::default(), Arc::new(parking_lot::Mutex::new(Vec::new())));
    let ask = |is_local| {
        let replies = replies.clone();
        copies.when_copied(Box::new(move |is_copied| replies.lock().push(is_copied)), || is_local);
    };
    copies.start();
    copies.read(&copies.cursor().unwrap(), b"rows", None);
    ask(false);
    assert!(replies.lock().is_empty());
    copies.suspend(true);
    ask(false);
    ask(true);
    assert_eq!(*replies.lock(), [false, false, true]);
}
