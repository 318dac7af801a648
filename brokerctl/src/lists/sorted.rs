//! Sorts lists of any length. Rows that do not fit into memory wait in unnamed files, as with `sort`.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::rc::Rc;

use proto::lists::{Order, Rows};

/// The node, and its row.
pub(super) type Row<R> = (Rc<str>, R);

/// Encoded bytes of the rows held in memory, where they take about five times as much.
const MEMORY_LIMIT: usize = 8 * 1024 * 1024;

pub(super) struct Sorter<'a, R: 'static> {
    order: &'a Order<R>,
    max_bytes: usize,
    rows: Vec<Row<R>>,
    bytes: usize,
    nodes: Vec<Rc<str>>,
    runs: Vec<File>,
}

impl<'a, R: Rows> Sorter<'a, R> {
    pub(super) const fn new(order: &'a Order<R>) -> Self {
        Self { order, max_bytes: MEMORY_LIMIT, rows: Vec::new(), bytes: 0, nodes: Vec::new(), runs: Vec::new() }
    }

    pub(super) fn push(&mut self, row: Row<R>) -> io::Result<()> {
        self.bytes += row.1.encoded_len();
        self.rows.push(row);
        if self.bytes > self.max_bytes { self.spill_to_disk() } else { Ok(()) }
    }

    fn sort(&mut self) {
        self.rows.sort_unstable_by(|(a_node, a), (b_node, b)| self.order.compare((a_node, a), (b_node, b)));
    }

    fn spill_to_disk(&mut self) -> io::Result<()> {
        self.sort();
        let mut to = BufWriter::new(tempfile::tempfile()?);
        let mut bytes = Vec::new();
        for (node, row) in self.rows.drain(..) {
            let place = self.nodes.iter().position(|known| *known == node).unwrap_or_else(|| {
                self.nodes.push(node);
                self.nodes.len() - 1
            });
            bytes.clear();
            row.encode(&mut bytes).map_err(io::Error::other)?;
            to.write_all(&(place as u64).to_le_bytes())?;
            to.write_all(&(bytes.len() as u64).to_le_bytes())?;
            to.write_all(&bytes)?;
        }
        let mut run = to.into_inner().map_err(io::IntoInnerError::into_error)?;
        run.rewind()?;
        self.runs.push(run);
        self.bytes = 0;
        Ok(())
    }

    pub(super) fn sorted(mut self) -> io::Result<MergedRuns<'a, R>> {
        self.sort();
        let Self { order, rows, nodes, runs, .. } = self;
        let mut merged = MergedRuns { order, heads: Vec::new(), runs: Vec::new() };
        merged.runs.push(SortedRun::Memory(rows.into_iter()));
        let nodes: Rc<[Rc<str>]> = nodes.into();
        merged.runs.extend(runs.into_iter().map(|run| SortedRun::Disk(BufReader::new(run), nodes.clone())));
        (0..merged.runs.len()).try_for_each(|run| merged.advance(run))?;
        Ok(merged)
    }
}

enum SortedRun<R> {
    Memory(std::vec::IntoIter<Row<R>>),
    Disk(BufReader<File>, Rc<[Rc<str>]>),
}

impl<R: Rows> SortedRun<R> {
    fn next(&mut self) -> io::Result<Option<Row<R>>> {
        let (from, nodes) = match self {
            Self::Memory(rows) => return Ok(rows.next()),
            Self::Disk(from, nodes) => (from, nodes),
        };
        let mut number = [0; 8];
        match from.read_exact(&mut number) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        }
        let node = usize::try_from(u64::from_le_bytes(number)).ok().and_then(|place| nodes.get(place));
        from.read_exact(&mut number)?;
        let mut bytes = Vec::new();
        from.take(u64::from_le_bytes(number)).read_to_end(&mut bytes)?;
        let row = R::decode(bytes.as_slice()).map_err(io::Error::other)?;
        node.map(|node| Some((node.clone(), row))).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}

pub(super) struct MergedRuns<'a, R: 'static> {
    order: &'a Order<R>,
    /// The next row of each run, with the index of the run. Sorted in reverse, so the next row to return is last.
    heads: Vec<(Row<R>, usize)>,
    runs: Vec<SortedRun<R>>,
}

impl<R: Rows> MergedRuns<'_, R> {
    fn advance(&mut self, run: usize) -> io::Result<()> {
        if let Some((node, row)) = self.runs[run].next()? {
            let is_later =
                |((other, head), _): &(Row<R>, usize)| self.order.compare((other, head), (&node, &row)).is_gt();
            let place = self.heads.partition_point(is_later);
            self.heads.insert(place, ((node, row), run));
        }
        Ok(())
    }
}

impl<R: Rows> Iterator for MergedRuns<'_, R> {
    type Item = io::Result<Row<R>>;

    fn next(&mut self) -> Option<Self::Item> {
        let (row, run) = self.heads.pop()?;
        Some(self.advance(run).map(|()| row))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use proto::admin::Client;
    use proto::lists::CLIENTS;

    use super::*;

    #[test]
    fn spilling_to_disk_keeps_order() {
        let order = Order::parse(&CLIENTS, "-inflight").unwrap();
        let nodes: [Rc<str>; 2] = ["n1".into(), "n2".into()];
        let rows = (0..500_u32).map(|number| {
            let client = Client {
                client_id: format!("c{number}"),
                inflight: u64::from(number * 7919 % 50),
                ..Client::default()
            };
            (nodes[number as usize % 2].clone(), client)
        });
        let sorted = |max_bytes| {
            let mut sorter = Sorter { max_bytes, ..Sorter::new(&order) };
            rows.clone().for_each(|row| sorter.push(row).unwrap());
            let runs = sorter.runs.len();
            (runs, sorter.sorted().unwrap().map(Result::unwrap).collect::<Vec<_>>())
        };
        let ((none, held), (runs, kept)) = (sorted(usize::MAX), sorted(400));
        assert_eq!((none, held.len()), (0, 500));
        assert!(runs > 5, "{runs} files");
        assert!(held.is_sorted_by(|(a_node, a), (b_node, b)| order.compare((a_node, a), (b_node, b)).is_lt()));
        assert_eq!(held, kept);
    }
}
