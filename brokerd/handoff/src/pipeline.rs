//! Keeps several pages in flight. With only one, workers and peers would idle while this thread prepares the next.

use parking_lot::Mutex;

/// Handles each page, three at a time. `None` at the first failure, which cancels the other two.
pub(super) async fn pipelined<P, F: Future<Output = Option<()>>>(
    pages: impl Iterator<Item = P>,
    handle: impl Fn(P) -> F,
) -> Option<()> {
    let pages = Mutex::new(pages.fuse());
    let next = || pages.lock().next();
    let lane = || async {
        while let Some(page) = next() {
            handle(page).await.ok_or(())?;
        }
        Ok::<(), ()>(())
    };
    tokio::try_join!(biased; lane(), lane(), lane()).ok().map(drop)
}
