//! The busiest clients, for `brokerctl top`. Reads all sessions page by page, and keeps only the results.

use std::collections::HashSet;

use brokerd_engine::worker::view::ClientView;

use super::local::Local;

/// Sessions read in one turn of a worker.
const PAGE_SIZE: usize = 4_000;
/// Limit for the clients of each criterion.
const MAX_COUNT: usize = 100;

const SORT_KEYS: [fn(&ClientView) -> u64; 4] =
    [|it| it.enqueued_msgs, |it| it.dropped_msgs, |it| it.received_msgs, |it| it.delivered_msgs];

/// The clients with the highest values of each criterion, without duplicates.
pub(super) async fn clients(local: &dyn Local, count: usize) -> Vec<ClientView> {
    let count = count.min(MAX_COUNT);
    let mut best: [Vec<ClientView>; SORT_KEYS.len()] = Default::default();
    let mut from = None;
    loop {
        // Clients below these values cannot be among the results.
        let least = std::array::from_fn(|at| best[at].get(count.wrapping_sub(1)).map_or(0, SORT_KEYS[at]));
        let (page, next) = local.clients_above(from, PAGE_SIZE, least).await;
        for ((best, by), least) in best.iter_mut().zip(SORT_KEYS).zip(least) {
            best.extend(page.iter().filter(|client| by(client) > least).cloned());
            best.sort_by_key(|client| std::cmp::Reverse(by(client)));
            best.truncate(count);
        }
        from = next;
        if from.is_none() {
            break;
        }
    }
    let mut seen = HashSet::new();
    best.into_iter().flatten().filter(|client| seen.insert(client.client_id.clone())).collect()
}
