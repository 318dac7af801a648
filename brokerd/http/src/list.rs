//! Pages of lists like EMQX's, with `page`, `limit` and `meta`. `listings` keeps the order of a list between pages.

use std::collections::HashMap;

use hyper::StatusCode;
use proto::admin::node_answer::Answer as Said;
use proto::admin::node_question::Question;
use proto::admin::{Client, ListQuestion, NodeAnswer, Nothing, Select, Subscription};
use proto::lists::Rows;
use serde::Serialize;

use super::answer::{self, Answer, Refusal};
use super::call::Call;
use super::listings::{Asked, Listings, Place, Texts};
use super::node::{Node, Whom};

/// Limit for the rows of a page, as in EMQX.
const LIMIT: u64 = 10_000;
/// For longer lists, the first page reads only the first rows, because many callers need no other page.
const LONG: u64 = 20_000;
/// Additional rows to read, because some may be gone before they are shown.
const SPARE: u64 = 64;
/// Limits for the rows in one request to the nodes, and for the bytes of their keys.
const ROWS: usize = 2_000;
const BYTES: usize = 128 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Page {
    page: u64,
    limit: u64,
}

impl Page {
    /// Reads `page` and `limit`, or `_page` and `_limit` from scripts for EMQX 4.
    pub(super) fn of(call: &Call) -> Result<Self, Refusal> {
        let number = |key: &str, older: &str, default: u64, most: u64| {
            let allowed = format!("a number from 1 to {most}");
            let given = match call.parsed(key, &allowed)? {
                Some(given) => Some(given),
                None => call.parsed(older, &allowed)?,
            };
            let number = given.unwrap_or(default);
            if (1..=most).contains(&number) {
                Ok(number)
            } else {
                Err(Refusal::parameter(format!("`{key}` must be {allowed}")))
            }
        };
        Ok(Self {
            page: number("page", "_page", 1, u64::from(u32::MAX))?,
            limit: number("limit", "_limit", 100, LIMIT)?,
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
    pub(super) fn of_all<S: Serialize>(self, rows: impl Iterator<Item = S>, count: u64) -> Result<Answer, Refusal> {
        let (skip, limit) =
            (usize::try_from(self.skip()).unwrap_or(usize::MAX), usize::try_from(self.limit).unwrap_or(0));
        let rows: Vec<String> = rows.skip(skip).take(limit).map(|row| json(&row)).collect::<Result<_, _>>()?;
        Ok(self.answer(&rows.join(","), count, count > self.end()))
    }

    fn answer(self, data: &str, count: u64, has_next: bool) -> Answer {
        let Self { page, limit } = self;
        let meta = format!("{{\"page\":{page},\"limit\":{limit},\"count\":{count},\"hasnext\":{has_next}}}");
        answer::of(StatusCode::OK, "application/json", format!("{{\"data\":[{data}],\"meta\":{meta}}}"))
    }
}

#[derive(Default)]
pub(super) struct Gathering(Texts);

impl Gathering {
    pub(super) fn push<S: Serialize>(&mut self, row: S) -> Result<(), Refusal> {
        self.0.push(&json(&row)?);
        Ok(())
    }
}

fn json<S: Serialize>(row: &S) -> Result<String, Refusal> {
    let wrong =
        |error: serde_json::Error| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, "INTERNAL_ERROR", error.to_string());
    serde_json::to_string(row).map_err(wrong)
}

impl Listings {
    /// A further page of a list that was collected earlier.
    pub(super) fn again(&self, asked: &Asked) -> Option<Answer> {
        self.find(asked).map(|place| self.show(asked, &place))
    }

    /// The requested page of a newly collected list.
    pub(super) fn first(&self, asked: &Asked, rows: Gathering) -> Answer {
        let place = self.begin(asked, rows.0, false);
        self.show(asked, &place)
    }

    fn show(&self, asked: &Asked, place: &Place) -> Answer {
        let limit = usize::try_from(asked.page.limit).unwrap_or(usize::MAX);
        let end = place.start.saturating_add(limit).min(place.end);
        self.note_read(place, asked.page, end);
        let rows: Vec<&str> = (place.start..end).map(|row| place.rows.get(row)).collect();
        asked.page.answer(&rows.join(","), place.rows.len() as u64, end < place.rows.len())
    }
}

/// A row that is read again by its key for each page, because its data changes.
pub(super) trait Named: Rows {
    /// Identifies the row in its list.
    fn key(&self, node: &str) -> String;
    /// The row and its node, if the key contains everything.
    fn of_key(_key: &str) -> Option<(Self, String)> {
        None
    }
    /// Chooses between two rows with the same key. Two nodes may list a client that is moving.
    fn rank(&self) -> (bool, u64) {
        (false, 0)
    }
}

impl Named for Client {
    fn key(&self, _: &str) -> String {
        self.client_id.clone()
    }
    fn rank(&self) -> (bool, u64) {
        (self.connected, self.epoch)
    }
}

impl Named for Subscription {
    fn key(&self, _: &str) -> String {
        format!("{}\0{}", self.client_id, self.topic)
    }
}

impl Named for String {
    fn key(&self, node: &str) -> String {
        format!("{self}\0{node}")
    }
    fn of_key(key: &str) -> Option<(Self, String)> {
        key.split_once('\0').map(|(topic, node)| (topic.to_owned(), node.to_owned()))
    }
}

pub(super) type Decide<'a, R> = Box<dyn Fn(&R, &str) -> bool + Send + Sync + 'a>;

pub(super) struct Wanted<'a, R> {
    pub(super) whom: Whom<'a>,
    pub(super) only: Option<String>,
    /// Conditions for the nodes. A node of another version may ignore them.
    pub(super) select: Option<Select>,
    /// The final decision. `None` includes all rows.
    pub(super) is_wanted: Option<Decide<'a, R>>,
}

impl<R> Wanted<'_, R> {
    /// If true, nodes count the rows that they do not send.
    const fn takes_all(&self) -> bool {
        self.is_wanted.is_none() && self.only.is_none()
    }
}

/// Keys of subscriptions start with the client id and a zero byte, which no client id contains.
fn client_id(key: &str) -> &str {
    key.split('\0').next().unwrap_or_default()
}

impl Node {
    pub(super) async fn list<R: Named, S: Serialize>(
        &self,
        asked: &Asked,
        question: fn(ListQuestion) -> Question,
        wanted: Wanted<'_, R>,
        show: impl Fn(&R, &str) -> S,
    ) -> Result<Answer, Refusal> {
        let mut total = 0;
        let place = match self.listings.find(asked) {
            Some(place) if !place.is_part => place,
            Some(part) => self.listings.complete(asked, &part, self.keys(question, &wanted, 0).await?.0),
            None => {
                let most = if asked.page.page == 1 && wanted.takes_all() { asked.page.limit + SPARE } else { 0 };
                let (mut keys, count) = self.keys(question, &wanted, most).await?;
                let is_part = count > LONG && most > 0;
                if !is_part && count > keys.len() as u64 {
                    (keys, _) = self.keys(question, &wanted, 0).await?;
                }
                total = if is_part { count } else { 0 };
                self.listings.begin(asked, keys, is_part)
            }
        };
        let (mut data, mut shown, mut at) = (String::new(), 0, place.start);
        while at < place.end && shown < asked.page.limit {
            let most = usize::try_from(asked.page.limit - shown).unwrap_or(ROWS).min(ROWS).min(place.end - at);
            let (mut bytes, mut keys) = (0, Vec::new());
            for row in at..at + most {
                bytes += place.rows.get(row).len();
                if bytes > BYTES && !keys.is_empty() {
                    break;
                }
                keys.push(place.rows.get(row));
            }
            at += keys.len();
            let rows = self.rows(question, &wanted, &keys).await?;
            for (row, node) in keys.iter().filter_map(|key| rows.get(*key)) {
                if shown > 0 {
                    data.push(',');
                }
                data.push_str(&json(&show(row, node))?);
                shown += 1;
            }
        }
        self.listings.note_read(&place, asked.page, at);
        let has_next = at < place.rows.len() || total > asked.page.limit;
        Ok(asked.page.answer(&data, total.max(place.rows.len() as u64), has_next))
    }

    /// The sorted keys of all selected rows, or of the first `most`, and the total. A client that moves between nodes
    /// may be missed. If any moved, the nodes are asked again.
    async fn keys<R: Named>(
        &self,
        question: fn(ListQuestion) -> Question,
        wanted: &Wanted<'_, R>,
        most: u64,
    ) -> Result<(Texts, u64), Refusal> {
        let (mut keys, mut total, mut moves) = (Vec::new(), 0, self.moves(wanted.whom).await?);
        loop {
            let ids = wanted.takes_all();
            let list =
                ListQuestion { only: wanted.only.clone(), select: wanted.select.clone(), ids, ..Default::default() };
            let mut pages = self.pages(question(list), wanted.whom, most)?;
            let mut counted = 0;
            while let Some((node, NodeAnswer { answer, total: of_node, .. })) = pages.next().await? {
                counted += of_node;
                let rows = answer.map(R::of).unwrap_or_default();
                let is_wanted = |row: &R| wanted.is_wanted.as_ref().is_none_or(|is_wanted| is_wanted(row, &node));
                keys.extend(rows.iter().filter(|row| is_wanted(row)).map(|row| row.key(&node)));
            }
            total = counted.max(total);
            let before = moves.take();
            if before.is_none() || self.moves(wanted.whom).await? == before {
                break;
            }
        }
        keys.sort_unstable();
        keys.dedup();
        keys.truncate(if most > 0 { usize::try_from(most).unwrap_or(usize::MAX) } else { usize::MAX });
        let mut texts = Texts::default();
        keys.iter().for_each(|key| texts.push(key));
        Ok((texts, total))
    }

    /// The number of sessions that have moved between nodes. `None` if only one node is concerned.
    async fn moves(&self, whom: Whom<'_>) -> Result<Option<u64>, Refusal> {
        if whom != Whom::All || self.asker.members().len() < 2 {
            return Ok(None);
        }
        let said = self.ask(Question::Metrics(Nothing {}), Whom::All).await?;
        let numbers = said.into_iter().flat_map(|(_, said)| match said {
            Said::Numbers(numbers) => numbers.numbers,
            _ => Vec::new(),
        });
        let moves = numbers.filter(|number| matches!(&*number.name, "session.moved" | "session.followed"));
        Ok(Some(moves.map(|number| number.value).sum()))
    }

    /// The rows that still exist for these keys, with their nodes. A missing row may have moved to a node that has
    /// already answered, so the nodes are asked once more.
    async fn rows<R: Named>(
        &self,
        question: fn(ListQuestion) -> Question,
        wanted: &Wanted<'_, R>,
        keys: &[&str],
    ) -> Result<HashMap<String, (R, String)>, Refusal> {
        if let Some(rows) = keys.iter().map(|key| Some(((*key).to_owned(), R::of_key(key)?))).collect() {
            return Ok(rows);
        }
        let (mut found, mut missing): (HashMap<String, (R, String)>, Vec<&str>) = (HashMap::new(), keys.to_vec());
        for _ in 0..2 {
            let mut these: Vec<String> = missing.iter().map(|key| client_id(key).to_owned()).collect();
            these.dedup();
            let list = ListQuestion { these, ..ListQuestion::default() };
            let mut pages = self.pages(question(list), wanted.whom, 0)?;
            while let Some((node, answer)) = pages.next().await? {
                for row in answer.answer.map(R::of).unwrap_or_default() {
                    let key = row.key(&node);
                    let is_better = found.get(&key).is_none_or(|(other, _)| other.rank() < row.rank());
                    // Earlier versions return all rows.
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
        if let Some(is_wanted) = &wanted.is_wanted {
            found.retain(|_, (row, node)| is_wanted(row, node));
        }
        Ok(found)
    }
}
