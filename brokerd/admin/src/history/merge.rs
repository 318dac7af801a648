//! Merges the scans of several histories by time.

use std::ops::Range;

use prost::Message;
use proto::admin::{QueryHistoryPage, QueryHistoryScanned};

use super::scan::PAGE_BYTES;

/// Returns a page, and the positions that are left in each history. The next scans find the unused rows again.
pub(super) fn merge(
    mut scans: Vec<QueryHistoryScanned>,
    limit: usize,
    newest_first: bool,
) -> (QueryHistoryPage, Vec<Range<u64>>) {
    let (mut page, mut bytes) = (QueryHistoryPage::default(), 0);
    scans.iter_mut().for_each(|scan| scan.rows.reverse());
    // The next row of an unfinished scan could precede all others.
    let is_undecided = |scan: &QueryHistoryScanned| scan.rows.is_empty() && scan.from_seq < scan.to_seq;
    while page.rows.len() < limit && bytes < PAGE_BYTES && !scans.iter().any(is_undecided) {
        let heads = scans.iter_mut().filter_map(|scan| Some((scan.rows.last()?.at, scan)));
        let Some((_, scan)) = heads.min_by_key(|(at, _)| if newest_first { !*at } else { *at }) else { break };
        let Some(row) = scan.rows.pop() else { break };
        bytes += row.encoded_len();
        if let Some((key, birth)) = scan.births.remove_entry(&row.birth) {
            bytes += birth.len();
            page.births.insert(key, birth);
        }
        page.rows.push(row);
    }
    let left = scans.iter().map(|scan| {
        let left = match scan.rows.last() {
            Some(unused) if newest_first => scan.from_seq..unused.seq.saturating_add(1),
            Some(unused) => unused.seq..scan.to_seq,
            None => scan.from_seq..scan.to_seq,
        };
        page.unreadable += scan.unreadable.iter().filter(|seq| !left.contains(seq)).count() as u64;
        left
    });
    let left = left.collect();
    (page, left)
}

#[cfg(test)]
mod tests {
    use proto::admin::QueryRecorded;

    use super::*;

    /// Visits up to `most` messages. Those with the time 0 do not match.
    fn scan(times: &[u64], mut left: Range<u64>, most: usize, newest_first: bool) -> QueryHistoryScanned {
        let mut scanned = QueryHistoryScanned::default();
        for seq in std::iter::from_fn(|| if newest_first { left.next_back() } else { left.next() }).take(most) {
            let row = QueryRecorded { seq, at: times[seq as usize], ..QueryRecorded::default() };
            scanned.rows.extend(Some(row).filter(|row| row.at > 0));
        }
        (scanned.from_seq, scanned.to_seq) = (left.start, left.end);
        scanned
    }

    #[test]
    fn pages_have_each_row_once_and_in_order() {
        let histories: [&[u64]; 4] = [&[1, 4, 5, 6, 9], &[0, 0, 0, 0, 2, 0, 0, 8, 0, 0], &[], &[3, 7]];
        for (newest_first, limit, most) in (0..72).map(|case| (case % 2 == 1, 1 + case / 2 % 6, 1 + case / 12)) {
            let (mut left, mut times) = (histories.map(|it| 0..it.len() as u64).to_vec(), Vec::new());
            for _ in 0..20 {
                let scans = histories.iter().zip(left).map(|(times, left)| scan(times, left, most, newest_first));
                let page;
                (page, left) = merge(scans.collect(), limit, newest_first);
                assert!(page.rows.len() <= limit);
                times.extend(page.rows.iter().map(|row| if newest_first { 10 - row.at } else { row.at }));
            }
            assert_eq!(times, Vec::from_iter(1..=9), "{newest_first} {limit} {most}");
        }
    }
}
