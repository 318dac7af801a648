//! A ring buffer of rows at regular times, in memory and in a file of fixed length. Each row contains its time. Stale
//! rows from an earlier lap are thus recognised, even if the clock has changed.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use super::series::{COLUMNS, MISSING, Values};

/// The start of the file. A file with another format is replaced.
const MAGIC: &[u8; 32] = b"brokerd history, format 1\n\0\0\0\0\0\0";
const ROW_SIZE: usize = 8 + 4 * COLUMNS;

#[derive(Clone, Copy)]
struct Row {
    /// The time since 1970, in steps.
    tick: u64,
    values: Values,
}

const EMPTY: Row = Row { tick: 0, values: [MISSING; COLUMNS] };

pub(super) struct Ring {
    /// The duration of a row, in milliseconds.
    pub(super) step: u64,
    rows: Vec<Row>,
    /// The highest tick.
    last: u64,
    file: Option<Arc<File>>,
}

/// A pending write, for a thread that may block.
pub(super) struct PendingWrite {
    file: Arc<File>,
    at: u64,
    bytes: Vec<u8>,
}

impl PendingWrite {
    pub(super) fn run(self) -> io::Result<()> {
        self.file.write_all_at(&self.bytes, self.at)
    }
}

impl Ring {
    pub(super) fn new(step: u64, rows: usize) -> Self {
        Self { step, rows: vec![EMPTY; rows], last: 0, file: None }
    }

    pub(super) fn persist_in(&mut self, path: &Path) -> io::Result<()> {
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        let length = MAGIC.len() + self.rows.len() * ROW_SIZE;
        let mut bytes = Vec::new();
        io::Read::read_to_end(&mut io::Read::take(&file, length as u64 + 1), &mut bytes)?;
        if bytes.len() == length && bytes.starts_with(MAGIC) {
            for (row, bytes) in self.rows.iter_mut().zip(bytes[MAGIC.len()..].as_chunks::<ROW_SIZE>().0) {
                *row = decode(bytes);
                self.last = self.last.max(row.tick);
            }
        } else {
            file.set_len(0)?;
            file.set_len(length as u64)?;
            file.write_all_at(MAGIC, 0)?;
        }
        self.file = Some(Arc::new(file));
        Ok(())
    }

    /// Adds a row. `at` is in milliseconds since 1970.
    pub(super) fn record(&mut self, at: u64, values: Values) -> Option<PendingWrite> {
        let tick = at / self.step;
        let place = (tick % self.rows.len() as u64) as usize;
        let row = Row { tick, values };
        (self.rows[place], self.last) = (row, self.last.max(tick));
        let file = self.file.clone()?;
        Some(PendingWrite { file, at: (MAGIC.len() + place * ROW_SIZE) as u64, bytes: encode(&row) })
    }

    /// The start of the last row in milliseconds since 1970, or 0 without any.
    pub(super) fn last(&self) -> u64 {
        self.last.saturating_mul(self.step)
    }

    /// The known rows from `from` until before `until`.
    pub(super) fn between(&self, from: u64, until: u64) -> impl Iterator<Item = &Values> {
        let ticks = from.div_ceil(self.step)..until.div_ceil(self.step);
        // A range never has more rows than the ring.
        let ticks = ticks.start.max(ticks.end.saturating_sub(self.rows.len() as u64))..ticks.end;
        ticks.filter_map(|tick| {
            let row = &self.rows[(tick % self.rows.len() as u64) as usize];
            (row.tick == tick).then_some(&row.values)
        })
    }
}

fn encode(row: &Row) -> Vec<u8> {
    let mut bytes = row.tick.to_le_bytes().to_vec();
    row.values.iter().for_each(|value| bytes.extend(value.to_le_bytes()));
    bytes
}

fn decode(bytes: &[u8]) -> Row {
    let (tick, values) = bytes.split_at(8);
    let tick = tick.try_into().map_or(0, u64::from_le_bytes);
    let mut row = Row { tick, ..EMPTY };
    for (value, bytes) in row.values.iter_mut().zip(values.as_chunks().0) {
        *value = f32::from_le_bytes(*bytes);
    }
    row
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    fn values(ring: &Ring, from: u64, until: u64) -> Vec<f32> {
        ring.between(from, until).map(|row| row[0]).collect()
    }

    #[test]
    fn stale_rows_are_ignored() {
        let mut ring = Ring::new(10, 4);
        for at in [100, 110, 120, 130, 140] {
            ring.record(at, [at as f32; COLUMNS]);
        }
        assert_eq!(values(&ring, 100, 150), [110.0, 120.0, 130.0, 140.0]);
        assert_eq!(values(&ring, 120, 130), [120.0]);
        assert_eq!(values(&ring, 0, 100), [0.0; 0]);
        ring.record(170, [170.0; COLUMNS]); // nothing was added for a while
        assert_eq!(values(&ring, 100, 200), [170.0], "140 is out of sight, 150 and 160 were never noted");
        assert_eq!(values(&ring, 0, u64::MAX / 2), [0.0; 0]);
    }

    #[test]
    fn rows_survive_restart_unless_corrupt() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("ten");
        let open = || {
            let mut ring = Ring::new(10, 4);
            ring.persist_in(&path).unwrap();
            ring
        };
        open().record(100, [1.0; COLUMNS]).unwrap().run().unwrap();
        assert_eq!(values(&open(), 90, 120), [1.0]);
        assert_eq!(std::fs::metadata(&path).unwrap().len(), 32 + 4 * 136);
        std::fs::write(&path, "junk").unwrap();
        assert_eq!(values(&open(), 90, 120), [0.0; 0]);
        open().record(100, [2.0; COLUMNS]).unwrap().run().unwrap();
        assert_eq!(values(&open(), 90, 120), [2.0]);
    }
}
