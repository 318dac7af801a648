//! Passwords in plain text. The broker gets only their hashes.

use std::io::Write;
use std::thread::available_parallelism;

use tokio::task::JoinSet;

use super::parsed::ImportEntry;
use crate::command::passwd::hash;
use crate::failure::Failure;

/// Hashing this many passwords takes seconds.
const NOTICE_THRESHOLD: usize = 500;

pub(super) async fn hash_all(users: &mut [ImportEntry], err: &mut dyn Write) -> Result<(), Failure> {
    let with_password = |(at, one): (usize, &mut ImportEntry)| one.password.take().map(|password| (at, password));
    let waiting: Vec<(usize, String)> = users.iter_mut().enumerate().filter_map(with_password).collect();
    if waiting.len() >= NOTICE_THRESHOLD {
        writeln!(err, "hashing {} passwords: each takes about 25 ms of a core", waiting.len())?;
    }
    let together = available_parallelism().map_or(1, usize::from);
    let (mut waiting, mut under_way) = (waiting.into_iter(), JoinSet::new());
    loop {
        while under_way.len() < together
            && let Some((at, password)) = waiting.next()
        {
            under_way.spawn_blocking(move || (at, hash(password.as_bytes())));
        }
        let Some(done) = under_way.join_next().await else { return Ok(()) };
        let (at, hash) = done.map_err(|_| Failure::unexpected())?;
        users[at].row.hash = hash?;
    }
}
