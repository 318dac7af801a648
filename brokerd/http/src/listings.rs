//! Caches lists that are read page by page. Pages are numbered, but rows come and go. A list therefore keeps the order
//! that it had at its first page, so that each surviving row is on exactly one page.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::answer::Refusal;
use super::call::Call;
use super::list::Page;

/// Limit for all lists. Beyond it, the least recently read list is evicted, and its next page starts a new list.
const BYTES: usize = 64 << 20;
/// A list is dropped after this time without a reader.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Texts {
    text: String,
    ends: Vec<usize>,
}

impl Texts {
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
    fn up_to(&self, last: &str) -> usize {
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

pub(super) struct Asked {
    pub(super) page: Page,
    /// Identifies the list: caller, name, and all parameters except the page number.
    whose: String,
}

impl Asked {
    pub(super) fn of(list: &str, call: &Call) -> Result<Self, Refusal> {
        let caller = call.caller.as_ref().map_or("", |caller| &caller.name);
        let query: Vec<_> = call.query.iter().filter(|(name, _)| !matches!(&**name, "page" | "_page")).collect();
        let whose = format!("{list}\0{caller}\0{}\0{:?}\0{query:?}", call.from, call.parts);
        Ok(Self { page: Page::of(call)?, whose })
    }
}

/// The rows of a page in its list, from `start` to before `end`.
#[derive(Clone, Debug)]
pub(super) struct Place {
    listing: u64,
    pub(super) rows: Arc<Texts>,
    pub(super) start: usize,
    pub(super) end: usize,
    /// Whether the list has only its first rows so far.
    pub(super) is_part: bool,
}

#[derive(Debug)]
struct Listing {
    number: u64,
    whose: String,
    rows: Arc<Texts>,
    is_part: bool,
    /// The known starts of pages. They can shift, because later rows replace those that are gone.
    starts: BTreeMap<u64, usize>,
    used: Instant,
}

impl Listing {
    fn place(&mut self, page: Page) -> Place {
        self.used = Instant::now();
        let counted = usize::try_from(page.skip()).unwrap_or(usize::MAX);
        let start = (*self.starts.entry(page.number()).or_insert(counted)).min(self.rows.len());
        let next = self.starts.range(page.number() + 1..).next().map(|(_, start)| *start);
        let end = next.unwrap_or(usize::MAX).clamp(start, self.rows.len());
        Place { listing: self.number, rows: self.rows.clone(), start, end, is_part: self.is_part }
    }
}

/// All lists. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Listings(Arc<Mutex<(u64, Vec<Listing>)>>);

impl Listings {
    /// The position of a page in the caller's current list. `None` for the first page, which starts a new list.
    pub(super) fn find(&self, asked: &Asked) -> Option<Place> {
        if asked.page.number() == 1 {
            return None;
        }
        let all = &mut self.0.lock().1;
        all.iter_mut().find(|listing| listing.whose == asked.whose).map(|listing| listing.place(asked.page))
    }

    /// Starts a list and returns the position of the page.
    pub(super) fn begin(&self, asked: &Asked, rows: Texts, is_part: bool) -> Place {
        self.add(asked, rows, is_part, BTreeMap::new())
    }

    /// Completes a list with all its sorted rows, once its second page is requested. That page starts after the last
    /// row of the first one.
    pub(super) fn complete(&self, asked: &Asked, part: &Place, rows: Texts) -> Place {
        let mut first = None;
        self.0.lock().1.retain(|listing| {
            if listing.number == part.listing {
                first = listing.starts.get(&2).and_then(|end| end.checked_sub(1));
            }
            listing.number != part.listing
        });
        let second = first.map(|last| (2, rows.up_to(part.rows.get(last))));
        self.add(asked, rows, false, second.into_iter().collect())
    }

    fn add(&self, asked: &Asked, rows: Texts, is_part: bool, starts: BTreeMap<u64, usize>) -> Place {
        let (last, all) = &mut *self.0.lock();
        *last += 1;
        all.retain(|listing| listing.whose != asked.whose); // the reader starts again
        let (number, whose, rows, used) = (*last, asked.whose.clone(), Arc::new(rows), Instant::now());
        let mut listing = Listing { number, whose, rows, is_part, starts, used };
        let place = listing.place(asked.page);
        let (count, bytes) = (place.rows.len() as u64, place.rows.bytes());
        if count <= asked.page.limit() && !is_part || bytes > BYTES {
            return place; // there is no further page, or no room for the list
        }
        let mut left = BYTES - bytes;
        all.sort_unstable_by_key(|listing| std::cmp::Reverse((listing.used, listing.number)));
        all.retain(|listing| {
            let fits = listing.rows.bytes() <= left;
            left = if fits { left - listing.rows.bytes() } else { 0 };
            fits
        });
        if all.is_empty() {
            tokio::spawn(brokerd_base::boxed(self.clone().forget()));
        }
        all.push(listing);
        place
    }

    /// Records that a page ends before the row `end`.
    pub(super) fn note_read(&self, place: &Place, page: Page, end: usize) {
        let all = &mut self.0.lock().1;
        if let Some(listing) = all.iter_mut().find(|listing| listing.number == place.listing) {
            listing.starts.entry(page.number() + 1).or_insert(end);
        }
    }

    async fn forget(self) {
        loop {
            tokio::time::sleep(TIMEOUT / 4).await;
            let all = &mut self.0.lock().1;
            all.retain(|listing| listing.used.elapsed() < TIMEOUT);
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
    use crate::call::query;

    fn asked(text: &str) -> Asked {
        let call = Call {
            parts: Vec::new(),
            query: query(Some(text)).unwrap(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            caller: None,
            from: IpAddr::from([127, 0, 0, 1]),
        };
        Asked::of("numbers", &call).unwrap()
    }

    fn numbers(count: usize) -> Texts {
        let mut texts = Texts::default();
        (0..count).for_each(|number| texts.push(&number.to_string()));
        texts
    }

    /// Reads a page, without the rows in `gone`.
    fn read(listings: &Listings, number: u64, gone: &[&str]) -> Vec<String> {
        let asked = asked(&format!("limit=3&page={number}"));
        let place = listings.find(&asked).unwrap_or_else(|| listings.begin(&asked, numbers(10), false));
        let (mut rows, mut at) = (Vec::new(), place.start);
        while at < place.end && rows.len() < 3 {
            rows.extend(Some(place.rows.get(at)).filter(|row| !gone.contains(row)).map(str::to_owned));
            at += 1;
        }
        listings.note_read(&place, asked.page, at);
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
    async fn a_long_list_gets_its_rows_with_the_second_page() {
        let listings = Listings::default();
        let part = listings.begin(&asked("limit=3"), numbers(4), true);
        listings.note_read(&part, asked("limit=3").page, 3); // 0, 1, 2
        let mut all = Texts::default();
        ["00", "1", "10", "2", "3", "4", "5"].iter().for_each(|row| all.push(row));
        let second = asked("limit=3&page=2");
        let found = listings.find(&second).filter(|place| place.is_part).unwrap();
        let place = listings.complete(&second, &found, all);
        assert_eq!((place.start, place.end, place.rows.get(place.start)), (4, 7, "3"));
        assert!(!listings.find(&second).unwrap().is_part);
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
    async fn lists_have_a_bound_and_the_oldest_goes_first() {
        let listings = Listings::default();
        for caller in 0..3 {
            let asked = asked(&format!("limit=1&like={caller}"));
            let mut large = Texts::default();
            (0..2).for_each(|_| large.push(&"x".repeat(BYTES / 5)));
            listings.begin(&asked, large, false);
        }
        let numbers: Vec<u64> = listings.0.lock().1.iter().map(|listing| listing.number).collect();
        assert_eq!(numbers, [2, 3]);
    }
}
