//! The values of a configuration, with their lines. A translation marks the values that it has understood.

use std::cell::Cell;
use std::collections::BTreeMap;

use super::super::report::Location;
use super::values::boolean;

const BAD_INDEX: &str = "the list has no element with this number. The first element has the number 1";

#[derive(Clone, Debug)]
pub(super) enum Value {
    List(Vec<Node>),
    /// Restores the default.
    Null,
    Object(BTreeMap<String, Node>),
    Text(String),
}

#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) place: Location,
    pub(super) value: Value,
    is_consumed: Cell<bool>,
}

impl Node {
    pub(super) const fn new(place: Location, value: Value) -> Self {
        Self { place, value, is_consumed: Cell::new(false) }
    }

    pub(super) fn empty(place: &Location) -> Self {
        Self::new(place.clone(), Value::Object(BTreeMap::new()))
    }

    /// An object that has this node at the end of the keys.
    pub(super) fn nested_under(self, keys: &[String]) -> Self {
        keys.iter()
            .rev()
            .fold(self, |node, key| Self::new(node.place.clone(), Value::Object(BTreeMap::from([(key.clone(), node)]))))
    }

    pub(super) fn field(&self, key: &str) -> Option<&Self> {
        let Value::Object(fields) = &self.value else { return None };
        fields.get(key).filter(|node| !matches!(node.value, Value::Null))
    }

    /// Returns a setting without consuming it.
    pub(super) fn get(&self, path: &str) -> Option<&Self> {
        path.split('.').try_fold(self, Self::field)
    }

    pub(super) fn has_text_at(&self, path: &str, text: &str) -> bool {
        self.get(path).and_then(Self::text) == Some(text)
    }

    /// Consumes a setting only if `parse` understands its value.
    pub(super) fn read<'n, T>(&'n self, path: &str, parse: impl FnOnce(&'n str) -> Option<T>) -> Option<T> {
        let node = self.get(path)?;
        let value = parse(node.text()?)?;
        node.consume();
        Some(value)
    }

    /// Consumes a setting that has one of these values.
    pub(super) fn read_one_of<'n>(&'n self, path: &str, values: &[&str]) -> Option<&'n str> {
        self.read(path, |text| values.contains(&text).then_some(text))
    }

    /// Consumes a setting with everything below it, whatever its value.
    pub(super) fn ignore(&self, path: &str) {
        self.get(path).into_iter().for_each(Self::consume);
    }

    pub(super) fn consume(&self) {
        self.is_consumed.set(true);
        self.children().iter().for_each(|(_, node)| node.consume());
    }

    pub(super) fn is_consumed(&self) -> bool {
        self.is_consumed.get()
    }

    /// Fails if a setting below this node is neither consumed nor empty.
    pub(super) fn check_consumed(&self) -> Result<(), String> {
        self.first_unused_setting()
            .map_or(Ok(()), |key| Err(format!("brokerd does not support `{key}`, or not with this value")))
    }

    fn first_unused_setting(&self) -> Option<String> {
        let mut unused = self.children().into_iter().filter(|(_, child)| !child.is_consumed());
        unused.find_map(|(key, child)| match child.text() {
            Some(text) => (!text.is_empty()).then_some(key),
            None => child.first_unused_setting().map(|below| format!("{key}.{below}")),
        })
    }

    /// Whether a text in this node contains `part`.
    pub(super) fn mentions(&self, part: &str) -> bool {
        self.text().is_some_and(|text| text.contains(part)) || self.children().iter().any(|(_, it)| it.mentions(part))
    }

    /// The place of a setting, or of this node if the setting is missing.
    pub(super) fn place_of(&self, path: &str) -> &Location {
        &self.get(path).unwrap_or(self).place
    }

    pub(super) fn text(&self) -> Option<&str> {
        if let Value::Text(text) = &self.value { Some(text) } else { None }
    }

    pub(super) const fn is_object(&self) -> bool {
        matches!(self.value, Value::Object(_))
    }

    /// The fields of an object, or the elements of a list with their numbers.
    pub(super) fn children(&self) -> Vec<(String, &Self)> {
        match &self.value {
            Value::List(items) => (1_usize..).map(|number| number.to_string()).zip(items).collect(),
            Value::Object(fields) => fields.iter().map(|(key, node)| (key.clone(), node)).collect(),
            Value::Null | Value::Text(_) => Vec::new(),
        }
    }

    /// The elements of a list. EMQX also accepts an object with numbers as keys, and a single object.
    pub(super) fn items(&self) -> Option<Vec<&Self>> {
        match &self.value {
            Value::List(items) => Some(items.iter().collect()),
            Value::Object(fields) if is_indexed(fields) => {
                let by_number: BTreeMap<_, _> = fields.iter().map(|(key, node)| (index(key), node)).collect();
                (1..=fields.len()).map(|number| by_number.get(&Some(number)).copied()).collect()
            }
            Value::Object(_) => Some(vec![self]),
            Value::Null | Value::Text(_) => None,
        }
    }

    /// The elements of a list that are enabled. `None` if it is not a list of objects with this key. An element without
    /// it changes a list in a file that was not read.
    pub(super) fn enabled_items(&self, key: &str) -> Option<Vec<&Self>> {
        let items = self.items().filter(|items| items.iter().all(|item| item.get(key).is_some()))?;
        let (off, on): (Vec<_>, Vec<_>) = items.into_iter().partition(|it| it.read("enable", boolean) == Some(false));
        off.into_iter().for_each(Self::consume);
        Some(on)
    }

    /// The texts of a list, or the parts of a text with commas.
    pub(super) fn string_list(&self) -> Option<Vec<&str>> {
        match self.text() {
            Some(text) => Some(text.split(',').map(str::trim).filter(|word| !word.is_empty()).collect()),
            None => self.items()?.into_iter().map(Self::text).collect(),
        }
    }

    /// The number of values in this node.
    pub(super) fn size(&self) -> usize {
        1 + self.children().iter().map(|(_, node)| node.size()).sum::<usize>()
    }

    pub(super) fn depth(&self) -> usize {
        self.children().iter().map(|(_, node)| node.depth() + 1).max().unwrap_or(0)
    }

    pub(super) fn same_value_as(&self, other: &Self) -> bool {
        let (own, others) = (self.children(), other.children());
        let is_same = |(a, b): (&(String, &Self), &(String, &Self))| a.0 == b.0 && a.1.same_value_as(b.1);
        self.text() == other.text() && own.len() == others.len() && own.iter().zip(&others).all(is_same)
    }

    /// Merges like `hocon_maps:deep_merge`: objects are merged, numbers as keys select elements of a list, and any
    /// other value replaces the old one.
    pub(super) fn merge(&mut self, other: Self) -> Result<(), &'static str> {
        self.is_consumed.set(false);
        match (&mut self.value, other.value) {
            (Value::Object(fields), Value::Object(others)) => {
                for (key, node) in others {
                    match fields.get_mut(&key) {
                        Some(field) => field.merge(node)?,
                        None => drop(fields.insert(key, node)),
                    }
                }
            }
            (Value::List(items), Value::Object(others)) if is_indexed(&others) => {
                let mut others: Vec<_> = others.into_iter().collect();
                others.sort_by_key(|(key, _)| index(key));
                for (key, node) in others {
                    element(items, &key, &node.place)?.merge(node)?;
                }
            }
            (_, value) => *self = Self::new(other.place, value),
        }
        Ok(())
    }

    /// Replaces the value at the end of the keys, as an environment variable does.
    pub(super) fn put(&mut self, keys: &[String], node: Self) -> Result<(), &'static str> {
        let Some((key, rest)) = keys.split_first() else {
            *self = node;
            return Ok(());
        };
        match &mut self.value {
            Value::Object(fields) => {
                fields.entry(key.clone()).or_insert_with(|| Self::empty(&node.place)).put(rest, node)
            }
            Value::List(items) if index(key).is_some() => element(items, key, &node.place)?.put(rest, node),
            _ => self.put(&[], node.nested_under(keys)),
        }
    }
}

fn index(key: &str) -> Option<usize> {
    key.parse().ok()
}

fn is_indexed(fields: &BTreeMap<String, Node>) -> bool {
    fields.keys().all(|key| index(key).is_some())
}

/// The number after the last element appends a new one.
fn element<'l>(items: &'l mut Vec<Node>, key: &str, place: &Location) -> Result<&'l mut Node, &'static str> {
    let at = index(key).and_then(|number| number.checked_sub(1)).ok_or(BAD_INDEX)?;
    if at == items.len() {
        items.push(Node::empty(place));
    }
    items.get_mut(at).ok_or(BAD_INDEX)
}
