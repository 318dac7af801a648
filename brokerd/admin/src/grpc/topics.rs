//! Sorted lists of this node's filters or client ids, page by page. Keeps one sorted copy while a listing runs. A
//! million names are thus sorted once, not once per page.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::local::Local;
use super::page::fitting_topics;

const CACHE_TTL: Duration = Duration::from_secs(30);

type SortedNames = Arc<Vec<Arc<str>>>;

#[derive(Debug, Default)]
pub(super) struct NameCache(Arc<Mutex<Option<Snapshot>>>);

/// The owner, the time of the copy, and the sorted names.
type Snapshot = (String, Instant, SortedNames);

pub(super) type NameFilter = Arc<dyn Fn(&str) -> bool + Send + Sync>;

#[derive(Debug)]
pub(super) struct TopicPage {
    pub(super) rows: Vec<String>,
    /// The last filter of this page, after which the next page starts. `None` on the last page.
    pub(super) next: Option<String>,
    pub(super) total: usize,
}

impl NameCache {
    /// The filters after `after`. Concurrent listings share the copy, because pages start at a name and not at a
    /// position.
    pub(super) async fn page(&self, local: &Arc<dyn Local>, after: Option<&str>, limit: usize) -> TopicPage {
        let local = local.clone();
        let gathered = brokerd_base::blocking(move || local.filters());
        // Joining fails only when the runtime shuts down.
        self.page_of("", async { gathered.await.unwrap_or_default() }, after, limit).await
    }

    /// Like [`Self::page`], for the names of another owner.
    pub(super) async fn page_of(
        &self,
        whose: &str,
        gathered: impl Future<Output = Vec<Arc<str>>>,
        after: Option<&str>,
        limit: usize,
    ) -> TopicPage {
        let page = paginate(&self.sorted(whose, gathered, after).await, after, limit);
        if page.next.is_none() {
            *self.0.lock() = None;
        }
        page
    }

    /// Up to `limit` matching names after `after`, and whether they are the last ones. With `is_with_it`, the name
    /// `after` itself is included.
    pub(super) async fn names(
        &self,
        gathered: impl Future<Output = Vec<Arc<str>>>,
        is_wanted: Option<&NameFilter>,
        after: Option<&str>,
        is_with_it: bool,
        limit: usize,
    ) -> (Vec<Arc<str>>, bool) {
        let sorted = self.sorted("", gathered, after).await;
        let it = sorted.len() - names_after(&sorted, after).len();
        let has_it = is_with_it && it > 0 && after.is_some_and(|after| *sorted[it - 1] == *after);
        let (from, is_wanted) = (it - usize::from(has_it), is_wanted.cloned());
        let choose = move || {
            let wanted =
                sorted[from..].iter().filter(|name| is_wanted.as_ref().is_none_or(|is_wanted| is_wanted(name)));
            let mut names: Vec<_> = wanted.take(limit + 1).cloned().collect();
            let is_last = names.len() <= limit;
            names.truncate(limit);
            (names, is_last)
        };
        // Filtering a million names takes a while, and must not delay others.
        brokerd_base::blocking(choose).await.unwrap_or((Vec::new(), true))
    }

    async fn sorted(
        &self,
        whose: &str,
        gathered: impl Future<Output = Vec<Arc<str>>>,
        after: Option<&str>,
    ) -> SortedNames {
        match after.and_then(|_| self.cached(whose)) {
            Some(sorted) => sorted,
            None => self.sort_and_cache(whose, gathered.await).await,
        }
    }

    fn cached(&self, whose: &str) -> Option<SortedNames> {
        let mut kept = self.0.lock();
        if kept.as_ref().is_some_and(|(_, taken, _)| taken.elapsed() > CACHE_TTL) {
            *kept = None;
        }
        kept.as_ref().filter(|(of, ..)| of == whose).map(|(.., sorted)| sorted.clone())
    }

    async fn sort_and_cache(&self, whose: &str, mut names: Vec<Arc<str>>) -> SortedNames {
        let sort = move || {
            names.sort_unstable();
            Arc::new(names)
        };
        let sorted = brokerd_base::blocking(sort).await.unwrap_or_default();
        *self.0.lock() = Some((whose.to_owned(), Instant::now(), sorted.clone()));
        // The caller may never ask for the next page, so free the copy later.
        let kept = Arc::downgrade(&self.0);
        tokio::spawn(brokerd_base::boxed(async move {
            tokio::time::sleep(CACHE_TTL).await;
            if let Some(kept) = kept.upgrade() {
                kept.lock().take_if(|(_, taken, _)| taken.elapsed() >= CACHE_TTL);
            }
        }));
        sorted
    }
}

fn names_after<'a>(sorted: &'a [Arc<str>], after: Option<&str>) -> &'a [Arc<str>] {
    &sorted[after.map_or(0, |after| sorted.partition_point(|name| **name <= *after))..]
}

fn paginate(sorted: &[Arc<str>], after: Option<&str>, limit: usize) -> TopicPage {
    let rest = names_after(sorted, after);
    let rows = fitting_topics(rest.iter().take(limit).map(|filter| &**filter));
    let is_last = rows.len() >= rest.len();
    let next = if is_last { None } else { rows.last().cloned() };
    TopicPage { rows, next, total: sorted.len() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::page::MAX_PAGE_BYTES;

    #[test]
    fn bounded_pages_cover_all_filters() {
        let sorted: Vec<Arc<str>> = (0..12).map(|number| format!("{number:02}{}", "x".repeat(60_000)).into()).collect();
        let mut after = None;
        let mut listed: Vec<String> = Vec::new();
        loop {
            let page = paginate(&sorted, after.as_deref(), 500);
            assert!(page.rows.iter().map(String::len).sum::<usize>() <= MAX_PAGE_BYTES, "a page is too long");
            assert_eq!(page.total, 12);
            listed.extend(page.rows);
            match page.next {
                Some(next) => after = Some(next),
                None => break,
            }
        }
        assert!(sorted.iter().map(|filter| &**filter).eq(&listed), "{} of 12 filters", listed.len());
    }

    #[test]
    fn paging_resumes_after_removed_filter() {
        let sorted: Vec<Arc<str>> = ["a", "c"].map(Arc::from).into();
        assert_eq!(paginate(&sorted, Some("b"), 9).rows, ["c"]);
        let past_the_end = paginate(&sorted, Some("d"), 9);
        assert!(past_the_end.rows.is_empty() && past_the_end.next.is_none());
    }
}
