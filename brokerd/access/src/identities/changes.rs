//! Changes rows on request. A change completes after each node has stored it and closed the affected connections.

use proto::identities::{Row, Stamp};

use super::{Identities, Key, NodeResult, NodeResults, Refusal};

/// The number of rows after which to yield. Revocations run on the same thread, and a CONNECT waits for the lock.
pub(super) const ROWS_PER_YIELD: usize = 16;

impl Identities {
    /// Changes one row and stores it on every node. A new name has an empty row. If the closure fails, nothing changes.
    pub async fn change<T>(
        &self,
        key: &Key,
        change: impl FnOnce(&mut Row, Stamp) -> Result<T, Refusal>,
    ) -> Result<(T, NodeResults), Refusal> {
        let key = key.to_text();
        let done = self.change_locally(&key, change)?;
        Ok((done, self.commit(vec![key], true).await))
    }

    /// Changes many rows and stores them together on every node. Returns one result per row. If this future is dropped,
    /// the changes are not persisted. So run it in a task of its own if the caller may stop waiting.
    pub async fn change_all<T>(
        &self,
        keys: &[Key],
        change: impl FnMut(&Key, &mut Row, Stamp) -> Result<T, Refusal>,
    ) -> (Vec<Result<T, Refusal>>, NodeResults) {
        let (done, changed) = self.change_all_locally(keys, change).await;
        (done, self.commit(changed, true).await)
    }

    /// Like [`Self::change_all`], for changes that no operator waits for. A needless review would close the connections
    /// that an operator's simultaneous change is about to count.
    pub(super) async fn change_in_background(
        &self,
        keys: &[Key],
        change: impl FnMut(&Key, &mut Row, Stamp) -> Result<(), Refusal>,
    ) {
        let (_, changed) = self.change_all_locally(keys, change).await;
        let needs_review = changed.iter().any(|key| self.0.table.read().needs_review.contains(key.as_str()));
        self.commit(changed, needs_review).await;
    }

    /// Returns the results, and the keys of the rows that have changed.
    async fn change_all_locally<T>(
        &self,
        keys: &[Key],
        mut change: impl FnMut(&Key, &mut Row, Stamp) -> Result<T, Refusal>,
    ) -> (Vec<Result<T, Refusal>>, Vec<String>) {
        let (mut done, mut changed) = (Vec::with_capacity(keys.len()), Vec::with_capacity(keys.len()));
        for (at, key) in keys.iter().enumerate() {
            if at % ROWS_PER_YIELD == ROWS_PER_YIELD - 1 {
                tokio::task::yield_now().await;
            }
            let text = key.to_text();
            let one = self.change_locally(&text, |row, stamp| change(key, row, stamp));
            if one.is_ok() {
                changed.push(text);
            }
            done.push(one);
        }
        (done, changed)
    }

    pub(super) fn change_locally<T>(
        &self,
        key: &str,
        change: impl FnOnce(&mut Row, Stamp) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let mut table = self.0.table.write();
        let mut row = table.get(key).unwrap_or_default();
        // Later than all stamps of the row, so that a clock that was wrong once does not block changes.
        let stamp = Stamp { hlc: self.0.clock.above(latest_stamp(&row)), node: self.0.node };
        let done = change(&mut row, stamp)?;
        table.put(key, row, stamp.hlc);
        Ok(done)
    }

    /// Stores these rows on every node and closes the affected connections, even if the caller stops waiting.
    async fn commit(&self, keys: Vec<String>, needs_review: bool) -> NodeResults {
        if keys.is_empty() {
            return NodeResults::new();
        }
        let table = self.clone();
        let settled = self.spawn(async move {
            let review = async { if needs_review { table.close_revoked_connections().await } else { 0 } };
            let write =
                async { if needs_review { table.persist_urgently(&keys).await } else { table.persist(&keys).await } };
            let (kept, closed, told) = tokio::join!(write, review, table.push(&keys));
            let error = kept.err().map(|error| error.to_string());
            let own = NodeResult { node: table.0.name.clone(), error, closed };
            std::iter::once(own).chain(told).collect()
        });
        settled.await.unwrap_or_default() // a panic there is already in the log
    }
}

fn latest_stamp(row: &Row) -> u64 {
    let stamps = [row.made, row.edited].into_iter().flatten().map(|stamp| stamp.hlc);
    let credentials = row.credentials.iter().flat_map(|one| [one.made, one.adopted]);
    let holds = row.holds.iter().flat_map(|hold| [hold.since, hold.lifted]);
    stamps.chain(credentials).chain(holds).chain([row.floor]).max().unwrap_or_default()
}
