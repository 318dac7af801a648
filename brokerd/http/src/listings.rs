//! Caches lists that are read page by page. Pages are numbered, but rows come and go. A list therefore keeps the order
//! that it had at its first page, so that each surviving row is on exactly one page.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::answer::ApiError;
use super::call::Call;
use super::list::Page;

/// Limit for all lists. Beyond it, the least recently read list is evicted, and its next page starts a new list.
const MAX_BYTES: usize = 64 << 20;
/// A list is dropped after this time without a reader.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct StringArena {
    text: String,
    ends: Vec<usize>,
}

impl StringArena {
    pub(super) fn push(&mut self, text: &str) {
        self.text.push_str(text);
        self.ends.push(self.text.len());
    }

    pub(super) const fn len(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn get(&self, place: usize) -> &str {
        let from = place.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.text[from..self.ends[place]]
    }

    /// In a sorted list, the number of texts up to and including `last`.
    fn count_up_to(&self, last: &str) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = usize::midpoint(low, high);
            if self.get(middle) <= last { low = middle + 1 } else { high = middle }
        }
        low
    }

    const fn bytes(&self) -> usize {
        self.text.len() + self.ends.len() * size_of::<usize>()
    }
}

pub(super) struct PageRequest {
    pub(super) page: Page,
    /// Identifies the list: caller, name, and all parameters except the page number.
    list_key: String,
}

impl PageRequest {
    pub(super) fn parse(list: &str, call: &Call) -> Result<Self, ApiError> {
        let caller = call.caller.as_ref().map_or("", |caller| &caller.name);
        let query: Vec<_> = call.query.iter().filter(|(name, _)| !matches!(&**name, "page" | "_page")).collect();
        let list_key = format!("{list}\0{caller}\0{}\0{:?}\0{query:?}", call.from, call.parts);
        Ok(Self { page: Page::parse(call)?, list_key })
    }
}

/// The rows of a page in its list, from `start` to before `end`.
#[derive(Clone, Debug)]
pub(super) struct PageRange {
    listing: u64,
    pub(super) rows: Arc<StringArena>,
    pub(super) start: usize,
    pub(super) end: usize,
    /// Whether the list has only its first rows so far.
    pub(super) is_partial: bool,
}

#[derive(Debug)]
struct Listing {
    number: u64,
    list_key: String,
    rows: Arc<StringArena>,
    is_partial: bool,
    /// The known starts of pages. They can shift, because later rows replace those that are gone.
    starts: BTreeMap<u64, usize>,
    last_used: Instant,
}

impl Listing {
    fn locate(&mut self, page: Page) -> PageRange {
        self.last_used = Instant::now();
        let counted = usize::try_from(page.skip()).unwrap_or(usize::MAX);
        let start = (*self.starts.entry(page.number()).or_insert(counted)).min(self.rows.len());
        let next = self.starts.range(page.number() + 1..).next().map(|(_, start)| *start);
        let end = next.unwrap_or(usize::MAX).clamp(start, self.rows.len());
        PageRange { listing: self.number, rows: self.rows.clone(), start, end, is_partial: self.is_partial }
    }
}

/// All lists. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Listings(Arc<Mutex<(u64, Vec<Listing>)>>);

impl Listings {
    /// The position of a page in the caller's current list. `None` for the first page, which starts a new list.
    pub(super) fn find(&self, asked: &PageRequest) -> Option<PageRange> {
        if asked.page.number() == 1 {
            return None;
        }
        let all = &mut self.0.lock().1;
        all.iter_mut().find(|listing| listing.list_key == asked.list_key).map(|listing| listing.locate(asked.page))
    }

    /// Starts a list and returns the position of the page.
    pub(super) fn begin(&self, asked: &PageRequest, rows: StringArena, is_part: bool) -> PageRange {
        self.add(asked, rows, is_part, BTreeMap::new())
    }

    /// Completes a list with all its sorted rows, once its second page is requested. That page starts after the last
    /// row of the first one.
    pub(super) fn complete(&self, asked: &PageRequest, part: &PageRange, rows: StringArena) -> PageRange {
        let mut first = None;
        self.0.lock().1.retain(|listing| {
            if listing.number == part.listing {
                first = listing.starts.get(&2).and_then(|end| end.checked_sub(1));
            }
            listing.number != part.listing
        });
        let second = first.map(|last| (2, rows.count_up_to(part.rows.get(last))));
        self.add(asked, rows, false, second.into_iter().collect())
    }

    fn add(&self, asked: &PageRequest, rows: StringArena, is_partial: bool, starts: BTreeMap<u64, usize>) -> PageRange {
        let (last, all) = &mut *self.0.lock();
        *last += 1;
        all.retain(|listing| listing.list_key != asked.list_key); // the reader starts again
        let (number, list_key, rows, last_used) = (*last, asked.list_key.clone(), Arc::new(rows), Instant::now());
        let mut listing = Listing { number, list_key, rows, is_partial, starts, last_used };
        let place = listing.locate(asked.page);
        let (count, bytes) = (place.rows.len() as u64, place.rows.bytes());
        if count <= asked.page.limit() && !is_partial || bytes > MAX_BYTES {
            return place; // there is no further page, or no room for the list
        }
        let mut left = MAX_BYTES - bytes;
        all.sort_unstable_by_key(|listing| std::cmp::Reverse((listing.last_used, listing.number)));
        all.retain(|listing| {
            let fits = listing.rows.bytes() <= left;
            left = if fits { left - listing.rows.bytes() } else { 0 };
            fits
        });
        if all.is_empty() {
            tokio::spawn(brokerd_base::boxed(self.clone().evict_idle()));
        }
        all.push(listing);
        place
    }

    /// Records that a page ends before the row `end`.
    pub(super) fn record_read(&self, place: &PageRange, page: Page, end: usize) {
        let all = &mut self.0.lock().1;
        if let Some(listing) = all.iter_mut().find(|listing| listing.number == place.listing) {
            listing.starts.entry(page.number() + 1).or_insert(end);
        }
    }

    async fn evict_idle(self) {
        loop {
            tokio::time::sleep(TIMEOUT / 4).await;
            let all = &mut self.0.lock().1;
            all.retain(|listing| listing.last_used.elapsed() < TIMEOUT);
            if all.is_empty() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use std::net::IpAddr;

    use bytes::Bytes;
    use hyper::HeaderMap;

    use super::*;
    use crate::call::parse_query;

    fn request(text: &str) -> PageRequest {
        let call = Call {
            parts: Vec::new(),
            query: parse_query(Some(text)).unwrap(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            caller: None,
            from: IpAddr::from([127, 0, 0, 1]),
        };
        PageRequest::parse("numbers", &call).unwrap()
    }

    fn numbers(count: usize) -> StringArena {
        let mut texts = StringArena::default();
        (0..count).for_each(|number| texts.push(&number.to_string()));
        texts
    }

    /// Reads a page, without the rows in `gone`.
    fn read(listings: &Listings, number: u64, gone: &[&str]) -> Vec<String> {
        let asked = request(&format!("limit=3&page={number}"));
        let place = listings.find(&asked).unwrap_or_else(|| listings.begin(&asked, numbers(10), false));
        let (mut rows, mut at) = (Vec::new(), place.start);
        while at < place.end && rows.len() < 3 {
            rows.extend(Some(place.rows.get(at)).filter(|row| !gone.contains(row)).map(str::to_owned));
            at += 1;
        }
        listings.record_read(&place, asked.page, at);
        rows
    }

    #[tokio::test]
    async fn list_pages_are_stable_in_any_order() {
        for order in [[1, 2, 3, 4], [1, 4, 3, 2], [1, 3, 2, 4]] {
            let (listings, gone) = (Listings::default(), ["1", "4"]);
            let mut rows: Vec<_> = order.iter().flat_map(|page| read(&listings, *page, &gone)).collect();
            rows.sort_unstable();
            assert_eq!(rows, ["0", "2", "3", "5", "6", "7", "8", "9"], "{order:?}");
        }
    }

    #[tokio::test]
    async fn pages_are_full_where_rows_are_gone() {
        let listings = Listings::default();
        assert_eq!(read(&listings, 1, &["1"]), ["0", "2", "3"]);
        assert_eq!(read(&listings, 2, &["1"]), ["4", "5", "6"]);
    }

    #[tokio::test]
    async fn second_page_completes_long_list() {
        let listings = Listings::default();
        let part = listings.begin(&request("limit=3"), numbers(4), true);
        listings.record_read(&part, request("limit=3").page, 3); // 0, 1, 2
        let mut all = StringArena::default();
        ["00", "1", "10", "2", "3", "4", "5"].iter().for_each(|row| all.push(row));
        let second = request("limit=3&page=2");
        let found = listings.find(&second).filter(|place| place.is_partial).unwrap();
        let place = listings.complete(&second, &found, all);
        assert_eq!((place.start, place.end, place.rows.get(place.start)), (4, 7, "3"));
        assert!(!listings.find(&second).unwrap().is_partial);
    }

    #[tokio::test]
    async fn the_first_page_begins_a_new_list() {
        let listings = Listings::default();
        assert_eq!(read(&listings, 1, &["1"]), ["0", "2", "3"]);
        assert_eq!(read(&listings, 1, &[]), ["0", "1", "2"]);
        assert_eq!(read(&listings, 2, &[]), ["3", "4", "5"]);
        assert_eq!(read(&listings, 2, &[]), ["3", "4", "5"]);
    }

    #[tokio::test(start_paused = true)]
    async fn oldest_list_is_evicted_first() {
        let listings = Listings::default();
        for caller in 0..3 {
            let asked = request(&format!("limit=1&like={caller}"));
            let mut large = StringArena::default();
            (0..2).for_each(|_| large.push(&"x".repeat(MAX_BYTES / 5)));
            listings.begin(&asked, large, false);
        }
        let numbers: Vec<u64> = listings.0.lock().1.iter().map(|listing| listing.number).collect();
        assert_eq!(numbers, [2, 3]);
    }
}
