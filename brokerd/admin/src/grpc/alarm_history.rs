//! Keeps the past alarms in a file, so that they survive a restart.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::alarms::{Board, MAX_PAST_ALARMS};
use brokerd_base::time::wall_millis;
use prost::Message;
use proto::admin as wire;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::cluster_ops::alarms;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the file is written while an alarm is active. After a crash, the alarm ends at the time of the last write.
const ACTIVE_SAVE_INTERVAL: Duration = Duration::from_secs(30);
const MAX_FILE_SIZE: u64 = 16 << 20;

pub struct AlarmHistory {
    file: PathBuf,
    /// The alarms of earlier processes, the oldest first.
    earlier: Vec<wire::Alarm>,
    board: Arc<Board>,
}

impl AlarmHistory {
    /// Reads the file, and blocks meanwhile. A damaged file never prevents a start.
    #[must_use]
    pub fn open(file: PathBuf, board: Arc<Board>) -> Arc<Self> {
        let earlier = read(&file).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(file = %file.display(), %error, "cannot read the past alarms: starting without them");
            }
            Vec::new()
        });
        Arc::new(Self { file, earlier, board })
    }

    pub(super) fn past_alarms(&self) -> wire::Alarms {
        self.past_alarms_with(Vec::new())
    }

    fn past_alarms_with(&self, more: Vec<wire::Alarm>) -> wire::Alarms {
        let mut rows = [self.earlier.clone(), alarms(self.board.past()).rows, more].concat();
        rows.drain(..rows.len().saturating_sub(MAX_PAST_ALARMS));
        wire::Alarms { rows }
    }

    /// Writes the file after each change and at shutdown. Active alarms are written as if they ended now.
    pub async fn keep(self: Arc<Self>, stop: CancellationToken) {
        let (mut written, mut due, mut has_failed, mut is_last) = (0, None::<Instant>, false, false);
        while !is_last {
            is_last = tokio::time::timeout(POLL_INTERVAL, stop.cancelled()).await.is_ok();
            let changes = self.board.changes();
            if changes == written && !due.is_some_and(|due| is_last || due <= Instant::now()) {
                continue;
            }
            let mut active = alarms(self.board.active()).rows;
            active.iter_mut().for_each(|alarm| alarm.until = wall_millis());
            let has_active = !active.is_empty();
            let (file, bytes) = (self.file.clone(), self.past_alarms_with(active).encode_to_vec());
            let error = brokerd_base::blocking(move || write(&file, &bytes)).await.ok().and_then(Result::err);
            if let Some(error) = error.as_ref().filter(|_| !has_failed) {
                tracing::warn!(file = %self.file.display(), %error, "cannot store the past alarms: trying again later");
            }
            (written, has_failed) = (changes, error.is_some());
            due = (has_active || has_failed).then(|| Instant::now() + ACTIVE_SAVE_INTERVAL);
        }
    }
}

fn read(file: &Path) -> io::Result<Vec<wire::Alarm>> {
    let mut bytes = Vec::new();
    std::fs::File::open(file)?.take(MAX_FILE_SIZE).read_to_end(&mut bytes)?;
    Ok(wire::Alarms::decode(&*bytes)?.rows)
}

fn write(file: &Path, bytes: &[u8]) -> io::Result<()> {
    let new = file.with_added_extension("new");
    // The next start would take half a file for one of the operator.
    std::fs::write(&new, bytes).inspect_err(|_| drop(std::fs::remove_file(&new)))?;
    std::fs::File::open(&new)?.sync_all()?;
    std::fs::rename(new, file)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use brokerd_base::alarms::AlarmCause;

    use super::*;

    /// Runs a process that raises these alarms one after another. Returns the subjects that it found at its start.
    async fn run(file: &Path, subjects: &[&str]) -> Vec<String> {
        let (board, stop) = (Arc::<Board>::default(), CancellationToken::new());
        let history = AlarmHistory::open(file.to_owned(), board.clone());
        let found = history.past_alarms().rows;
        assert!(found.iter().all(|alarm| alarm.until >= alarm.since && alarm.until > 0));
        for subject in subjects {
            board.report("test", vec![AlarmCause::warning("test", subject, String::new(), "")], Instant::now());
        }
        stop.cancel();
        history.keep(stop).await;
        found.into_iter().map(|alarm| alarm.subject).collect()
    }

    #[tokio::test]
    async fn ended_and_active_alarms_survive_restarts() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("alarms");
        std::fs::write(&file, "damaged").unwrap();
        assert_eq!(run(&file, &["ended", "active"]).await, [""; 0]);
        assert_eq!(run(&file, &["later"]).await, ["ended", "active"]);
        assert_eq!(run(&file, &["x", "y"].repeat(MAX_PAST_ALARMS)).await, ["ended", "active", "later"]);
        assert_eq!(run(&file, &[]).await, ["x", "y"].repeat(MAX_PAST_ALARMS / 2));
    }
}
