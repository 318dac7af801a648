//! Pages of lists like EMQX's, with `page`, `limit` and `meta`. `listings` keeps the order of a list between pages.

use std::collections::HashMap;

use hyper::StatusCode;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{Client, ListQuestion, NodeAnswer, Nothing, Select, Subscription};
use proto::lists::Rows;
use serde::Serialize;

use super::answer::{self, Answer, ApiError};
use super::call::Call;
use super::listings::{Listings, PageRange, PageRequest, StringArena};
use super::node::{Node, Target};

/// Limit for the rows of a page, as in EMQX.
const MAX_PAGE_SIZE: u64 = 10_000;
/// For longer lists, the first page reads only the first rows, because many callers need no other page.
const LONG_LIST_ROWS: u64 = 20_000;
/// Additional rows to read, because some may be gone before they are shown.
const SPARE_ROWS: u64 = 64;
/// Limits for the rows in one request to the nodes, and for the bytes of their keys.
const BATCH_ROWS: usize = 2_000;
const BATCH_BYTES: usize = 128 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Page {
    page: u64,
    limit: u64,
}

impl Page {
    /// Reads `page` and `limit`, or `_page` and `_limit` from scripts for EMQX 4.
    pub(super) fn parse(call: &Call) -> Result<Self, ApiError> {
        let number = |key: &str, older: &str, default: u64, most: u64| {
            let allowed = format!("a number from 1 to {most}");
            let given = match call.parse_param(key, &allowed)? {
                Some(given) => Some(given),
                None => call.parse_param(older, &allowed)?,
            };
            let number = given.unwrap_or(default);
            if (1..=most).contains(&number) {
                Ok(number)
            } else {
                Err(ApiError::bad_param(format!("`{key}` must be {allowed}")))
            }
        };
        Ok(Self {
            page: number("page", "_page", 1, u64::from(u32::MAX))?,
            limit: number("limit", "_limit", 100, MAX_PAGE_SIZE)?,
        })
    }

    pub(super) const fn number(self) -> u64 {
        self.page
    }

    pub(super) const fn limit(self) -> u64 {
        self.limit
    }

    pub(super) const fn skip(self) -> u64 {
        (self.page - 1) * self.limit
    }

    pub(super) const fn end(self) -> u64 {
        self.page * self.limit
    }

    /// The requested page of these rows. `count` is the total, which may be higher.
    pub(super) fn select<S: Serialize>(self, rows: impl Iterator<Item = S>, count: u64) -> Result<Answer, ApiError> {
        let (skip, limit) =
            (usize::try_from(self.skip()).unwrap_or(usize::MAX), usize::try_from(self.limit).unwrap_or(0));
        let rows: Vec<String> = rows.skip(skip).take(limit).map(|row| json(&row)).collect::<Result<_, _>>()?;
        Ok(self.answer(&rows.join(","), count, count > self.end()))
    }

    fn answer(self, data: &str, count: u64, has_next: bool) -> Answer {
        let Self { page, limit } = self;
        let meta = format!("{{\"page\":{page},\"limit\":{limit},\"count\":{count},\"hasnext\":{has_next}}}");
        answer::with_bytes(StatusCode::OK, "application/json", format!("{{\"data\":[{data}],\"meta\":{meta}}}"))
    }
}

#[derive(Default)]
pub(super) struct JsonRows(StringArena);

impl JsonRows {
    pub(super) fn push<S: Serialize>(&mut self, row: S) -> Result<(), ApiError> {
        self.0.push(&json(&row)?);
        Ok(())
    }
}

fn json<S: Serialize>(row: &S) -> Result<String, ApiError> {
    serde_json::to_string(row).map_err(|error| ApiError::internal(error.to_string()))
}

impl Listings {
    /// A further page of a list that was collected earlier.
    pub(super) fn cached_page(&self, asked: &PageRequest) -> Option<Answer> {
        self.find(asked).map(|place| self.render(asked, &place))
    }

    /// The requested page of a newly collected list.
    pub(super) fn new_page(&self, asked: &PageRequest, rows: JsonRows) -> Answer {
        let place = self.begin(asked, rows.0, false);
        self.render(asked, &place)
    }

    /// A further page of a list whose keys were collected earlier.
    pub(super) fn resume<'a>(&'a self, asked: &'a PageRequest) -> Option<LivePage<'a>> {
        self.find(asked).map(|place| LivePage::new(self, asked, place))
    }

    /// The requested page of a list with these keys.
    pub(super) fn start<'a>(&'a self, asked: &'a PageRequest, keys: StringArena) -> LivePage<'a> {
        LivePage::new(self, asked, self.begin(asked, keys, false))
    }

    fn render(&self, asked: &PageRequest, place: &PageRange) -> Answer {
        let limit = usize::try_from(asked.page.limit).unwrap_or(usize::MAX);
        let end = place.start.saturating_add(limit).min(place.end);
        self.record_read(place, asked.page, end);
        let rows: Vec<&str> = (place.start..end).map(|row| place.rows.get(row)).collect();
        asked.page.answer(&rows.join(","), place.rows.len() as u64, end < place.rows.len())
    }
}

/// A page whose rows the caller reads by their keys. Forms start from such rows, so an earlier copy would not do.
pub(super) struct LivePage<'a> {
    listings: &'a Listings,
    asked: &'a PageRequest,
    place: PageRange,
    next: usize,
    rows: Vec<String>,
}

impl<'a> LivePage<'a> {
    const fn new(listings: &'a Listings, asked: &'a PageRequest, place: PageRange) -> Self {
        Self { listings, asked, next: place.start, place, rows: Vec::new() }
    }

    /// `None` once the page is full. The caller skips a key whose row is gone.
    pub(super) fn next_key(&mut self) -> Option<String> {
        if self.next >= self.place.end || self.rows.len() as u64 >= self.asked.page.limit {
            return None;
        }
        self.next += 1;
        Some(self.place.rows.get(self.next - 1).to_owned())
    }

    pub(super) fn push<S: Serialize>(&mut self, row: S) -> Result<(), ApiError> {
        self.rows.push(json(&row)?);
        Ok(())
    }

    pub(super) fn finish(self) -> Answer {
        self.listings.record_read(&self.place, self.asked.page, self.next);
        self.asked.page.answer(&self.rows.join(","), self.place.rows.len() as u64, self.next < self.place.rows.len())
    }
}

/// A row that is read again by its key for each page, because its data changes.
pub(super) trait KeyedRow: Rows {
    /// Identifies the row in its list.
    fn key(&self, node: &str) -> String;
    /// The row and its node, if the key contains everything.
    fn from_key(_key: &str) -> Option<(Self, String)> {
        None
    }
    /// Chooses between two rows with the same key. Two nodes may list a client that is moving.
    fn rank(&self) -> (bool, u64) {
        (false, 0)
    }
}

impl KeyedRow for Client {
    fn key(&self, _: &str) -> String {
        self.client_id.clone()
    }
    fn rank(&self) -> (bool, u64) {
        (self.connected, self.epoch)
    }
}

impl KeyedRow for Subscription {
    fn key(&self, _: &str) -> String {
        format!("{}\0{}", self.client_id, self.topic)
    }
}

impl KeyedRow for String {
    fn key(&self, node: &str) -> String {
        format!("{self}\0{node}")
    }
    fn from_key(key: &str) -> Option<(Self, String)> {
        key.split_once('\0').map(|(topic, node)| (topic.to_owned(), node.to_owned()))
    }
}

pub(super) type Predicate<'a, R> = Box<dyn Fn(&R, &str) -> bool + Send + Sync + 'a>;

pub(super) struct ListQuery<'a, R> {
    pub(super) target: Target<'a>,
    pub(super) only: Option<String>,
    /// Conditions for the nodes. A node of another version may ignore them.
    pub(super) select: Option<Select>,
    /// The final decision. `None` includes all rows.
    pub(super) predicate: Option<Predicate<'a, R>>,
}

impl<R> ListQuery<'_, R> {
    /// If true, nodes count the rows that they do not send.
    const fn is_unfiltered(&self) -> bool {
        self.predicate.is_none() && self.only.is_none()
    }
}

/// Keys of subscriptions start with the client id and a zero byte, which no client id contains.
fn client_id(key: &str) -> &str {
    key.split('\0').next().unwrap_or_default()
}

impl Node {
    pub(super) async fn list<R: KeyedRow, S: Serialize>(
        &self,
        asked: &PageRequest,
        question: fn(ListQuestion) -> Question,
        wanted: ListQuery<'_, R>,
        show: impl Fn(&R, &str) -> S,
    ) -> Result<Answer, ApiError> {
        let mut total = 0;
        let place = match self.listings.find(asked) {
            Some(place) if !place.is_partial => place,
            Some(part) => self.listings.complete(asked, &part, self.fetch_keys(question, &wanted, 0).await?.0),
            None => {
                let most =
                    if asked.page.page == 1 && wanted.is_unfiltered() { asked.page.limit + SPARE_ROWS } else { 0 };
                let (mut keys, count) = self.fetch_keys(question, &wanted, most).await?;
                let is_part = count > LONG_LIST_ROWS && most > 0;
                if !is_part && count > keys.len() as u64 {
                    (keys, _) = self.fetch_keys(question, &wanted, 0).await?;
                }
                total = if is_part { count } else { 0 };
                self.listings.begin(asked, keys, is_part)
            }
        };
        let (mut data, mut shown, mut at) = (String::new(), 0, place.start);
        while at < place.end && shown < asked.page.limit {
            let most =
                usize::try_from(asked.page.limit - shown).unwrap_or(BATCH_ROWS).min(BATCH_ROWS).min(place.end - at);
            let (mut bytes, mut keys) = (0, Vec::new());
            for row in at..at + most {
                bytes += place.rows.get(row).len();
                if bytes > BATCH_BYTES && !keys.is_empty() {
                    break;
                }
                keys.push(place.rows.get(row));
            }
            at += keys.len();
            let rows = self.fetch_rows(question, &wanted, &keys).await?;
            for (row, node) in keys.iter().filter_map(|key| rows.get(*key)) {
                if shown > 0 {
                    data.push(',');
                }
                data.push_str(&json(&show(row, node))?);
                shown += 1;
            }
        }
        self.listings.record_read(&place, asked.page, at);
        let has_next = at < place.rows.len() || total > asked.page.limit;
        Ok(asked.page.answer(&data, total.max(place.rows.len() as u64), has_next))
    }

    /// The sorted keys of all selected rows, or of the first `most`, and the total. A client that moves between nodes
    /// may be missed. If any moved, the nodes are asked again.
    async fn fetch_keys<R: KeyedRow>(
        &self,
        question: fn(ListQuestion) -> Question,
        wanted: &ListQuery<'_, R>,
        most: u64,
    ) -> Result<(StringArena, u64), ApiError> {
        let (mut keys, mut total, mut moves) = (Vec::new(), 0, self.count_session_moves(wanted.target).await?);
        loop {
            let ids = wanted.is_unfiltered();
            let list =
                ListQuestion { only: wanted.only.clone(), select: wanted.select.clone(), ids, ..Default::default() };
            let mut pages = self.pages(question(list), wanted.target, most)?;
            let mut counted = 0;
            while let Some((node, NodeAnswer { answer, total: of_node, .. })) = pages.next().await? {
                counted += of_node;
                let rows = answer.map(R::of).unwrap_or_default();
                let is_wanted = |row: &R| wanted.predicate.as_ref().is_none_or(|is_wanted| is_wanted(row, &node));
                keys.extend(rows.iter().filter(|row| is_wanted(row)).map(|row| row.key(&node)));
            }
            total = counted.max(total);
            let before = moves.take();
            if before.is_none() || self.count_session_moves(wanted.target).await? == before {
                break;
            }
        }
        keys.sort_unstable();
        keys.dedup();
        keys.truncate(if most > 0 { usize::try_from(most).unwrap_or(usize::MAX) } else { usize::MAX });
        let mut texts = StringArena::default();
        keys.iter().for_each(|key| texts.push(key));
        Ok((texts, total))
    }

    /// The number of sessions that have moved between nodes. `None` if only one node is concerned.
    async fn count_session_moves(&self, whom: Target<'_>) -> Result<Option<u64>, ApiError> {
        if whom != Target::All || self.asker.members().len() < 2 {
            return Ok(None);
        }
        let said = self.ask(Question::Metrics(Nothing {}), Target::All).await?;
        let numbers = said.into_iter().flat_map(|(_, said)| match said {
            Reply::Numbers(numbers) => numbers.numbers,
            _ => Vec::new(),
        });
        let moves = numbers.filter(|number| matches!(&*number.name, "session.moved" | "session.followed"));
        Ok(Some(moves.map(|number| number.value).sum()))
    }

    /// The rows that still exist for these keys, with their nodes. A missing row may have moved to a node that has
    /// already answered, so the nodes are asked once more.
    async fn fetch_rows<R: KeyedRow>(
        &self,
        question: fn(ListQuestion) -> Question,
        wanted: &ListQuery<'_, R>,
        keys: &[&str],
    ) -> Result<HashMap<String, (R, String)>, ApiError> {
        if let Some(rows) = keys.iter().map(|key| Some(((*key).to_owned(), R::from_key(key)?))).collect() {
            return Ok(rows);
        }
        let (mut found, mut missing): (HashMap<String, (R, String)>, Vec<&str>) = (HashMap::new(), keys.to_vec());
        for _ in 0..2 {
            let mut these: Vec<String> = missing.iter().map(|key| client_id(key).to_owned()).collect();
            these.dedup();
            let list = ListQuestion { these, ..ListQuestion::default() };
            let mut pages = self.pages(question(list), wanted.target, 0)?;
            while let Some((node, answer)) = pages.next().await? {
                for row in answer.answer.map(R::of).unwrap_or_default() {
                    let key = row.key(&node);
                    let is_better = found.get(&key).is_none_or(|(other, _)| other.rank() < row.rank());
                    // A client may have rows that were not asked for.
                    if is_better && missing.binary_search(&&*key).is_ok() {
                        found.insert(key, (row, node.clone()));
                    }
                }
            }
            missing.retain(|key| !found.contains_key(*key));
            if missing.is_empty() || self.asker.members().len() < 2 {
                break;
            }
        }
        if let Some(is_wanted) = &wanted.predicate {
            found.retain(|_, (row, node)| is_wanted(row, node));
        }
        Ok(found)
    }
}
