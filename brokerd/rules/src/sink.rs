//! The templates for what a bridge sends to a webhook, a database or Kafka, and how their results are queued.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqtt::Message;
use mqtt::codec::{Property, properties, put_user_property};

use crate::budget::{Budget, Limits};
use crate::details::Details;
use crate::error::{CompileError, Failure, Result};
use crate::input::{Fields, Input, Publication};
use crate::json;
use crate::query::Query;
use crate::template::saved::{SavedValues, save};
use crate::template::{OutputKind, Scope, Template};

/// An output for the bridge NAME has the topic `$rule/NAME/TOPIC`, where TOPIC is that of the original.
pub const TOPIC_PREFIX: &str = "$rule/";
const PATH_PROPERTY: &str = "path";
/// The digests of the templates that have made an output, and the values for other templates.
const DIGESTS_PROPERTY: &str = "templates";
const VALUES_PROPERTY: &str = "values";
const CORRELATION_DATA: u8 = 0x09;
/// The limit for a path or a key. Most HTTP servers refuse longer paths.
const MAX_PATH_LEN: usize = 8 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SinkKind {
    Http,
    Postgres,
    Kafka,
    /// Rules cannot send rows to an MQTT bridge.
    Mqtt,
}

impl SinkKind {
    /// The word before the colon in an action.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Postgres => "postgres",
            Self::Kafka => "kafka",
            Self::Mqtt => "mqtt",
        }
    }

    /// Also understands the words of EMQX.
    #[must_use]
    pub fn named(word: &str) -> Option<Self> {
        match word {
            "http" | "webhook" => Some(Self::Http),
            "postgres" | "postgresql" | "pgsql" | "timescale" => Some(Self::Postgres),
            "kafka" | "kafka_producer" => Some(Self::Kafka),
            "mqtt" => Some(Self::Mqtt),
            _ => None,
        }
    }
}

/// A bridge, as far as rules need it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sink {
    pub kind: SinkKind,
    pub shape: Arc<Shape>,
}

/// By the names of the bridges.
pub type Sinks = BTreeMap<String, Sink>;

/// How messages become requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// A batch is a JSON array.
    #[default]
    Array,
    /// One request for each message.
    Single,
    /// A batch has a line for each message.
    Lines,
}

impl Format {
    #[must_use]
    pub fn named(word: &str) -> Option<Self> {
        [("array", Self::Array), ("single", Self::Single), ("lines", Self::Lines)]
            .into_iter()
            .find(|it| it.0 == word)
            .map(|it| it.1)
    }
}

/// The configuration keys of a bridge that format its messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShapeText<'t> {
    pub body: Option<&'t str>,
    pub path: Option<&'t str>,
    pub key: Option<&'t str>,
    /// By default, a webhook with a template gets single messages.
    pub format: Option<Format>,
    /// The header `Content-Type`, if it is set.
    pub content_type: Option<&'t str>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shape {
    pub format: Format,
    body: Option<Template>,
    path: Option<Template>,
    key: Option<Template>,
}

/// One message for the target of a bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// `None` for the bridge's usual JSON.
    pub body: Option<Vec<u8>>,
    /// Appended to the path of the address.
    pub path: Option<String>,
    pub key: Option<Vec<u8>>,
}

impl Shape {
    /// # Errors
    /// A template is invalid, or does not fit the kind of the bridge or its format.
    pub fn new(kind: SinkKind, text: ShapeText<'_>) -> Result<Self, CompileError> {
        let is_http = kind == SinkKind::Http;
        let unused = [
            ("body", text.body.is_some() && kind == SinkKind::Mqtt, "webhooks, PostgreSQL and Kafka"),
            ("path", text.path.is_some() && !is_http, "webhooks"),
            ("format", text.format.is_some() && !is_http, "webhooks"),
            ("key", text.key.is_some() && kind != SinkKind::Kafka, "Kafka"),
        ];
        if let Some((key, _, whom)) = unused.into_iter().find(|(_, is_unused, _)| *is_unused) {
            return Err(CompileError::new(key, format!("is only for {whom}: remove it")));
        }
        let is_single = kind == SinkKind::Kafka || is_http && (text.body.is_some() || text.path.is_some());
        let format = text.format.unwrap_or(if is_single { Format::Single } else { Format::Array });
        let is_form = text.content_type.is_some_and(|it| it.starts_with("application/x-www-form-urlencoded"));
        let of_body = match format {
            Format::Lines => OutputKind::Line,
            Format::Single if is_form => OutputKind::Url,
            Format::Single | Format::Array => OutputKind::Body,
        };
        let parse = |key, text: Option<&str>, purpose| {
            text.map(|text| Template::parse(text, purpose).map_err(|why| CompileError::new(key, why))).transpose()
        };
        let (body, key) = (parse("body", text.body, of_body)?, parse("key", text.key, OutputKind::Body)?);
        let shape = Self { format, body, key, path: parse("path", text.path, OutputKind::Url)? };
        if format == Format::Array && !shape.is_json() {
            return Err(CompileError::new(
                "body",
                "is an element of a JSON array: write JSON, as in {\"t\": ${payload.t}}",
            ));
        }
        let is_of_url =
            |text: &str| text.starts_with(['/', '?']) && text.bytes().all(|it| it.is_ascii_graphic() && it != b'#');
        match (text.path, &shape.path) {
            (Some(text), _) if !is_of_url(text) => Err(CompileError::new(
                "path",
                "must begin with / or ?, and have no space and no #: encode them, as in %20",
            )),
            (_, Some(_)) if format != Format::Single => {
                Err(CompileError::new("path", "is only for format = \"single\": write a fixed path into the address"))
            }
            _ => Ok(shape),
        }
    }

    #[must_use]
    pub fn is_json(&self) -> bool {
        self.body.as_ref().is_none_or(|body| body.is_json)
    }

    /// Whether the path depends on the message.
    #[must_use]
    pub fn has_variable_path(&self) -> bool {
        self.path.as_ref().is_some_and(|path| !path.is_constant())
    }

    /// Refuses a placeholder that no message has, for a bridge that also sends messages without a rule.
    ///
    /// # Errors
    /// The first such placeholder.
    pub fn check_for_messages(&self) -> Result<(), CompileError> {
        self.check_names(None)
    }

    pub(crate) fn check_names(&self, query: Option<&Query>) -> Result<(), CompileError> {
        [("body", &self.body), ("path", &self.path), ("key", &self.key)].into_iter().try_for_each(|(key, template)| {
            template.as_ref().map_or(Ok(()), |it| it.check_names(query).map_err(|why| CompileError::new(key, why)))
        })
    }

    /// Builds the request for a queued message. A message that no rule has sent counts as the row of `SELECT *`.
    ///
    /// # Errors
    /// A value is not allowed at its position in the template.
    pub fn request(&self, publication: &Publication<'_>) -> Result<Request> {
        if let Some(made) = Request::of_output(publication.message) {
            return Ok(self.rerender(made, publication));
        }
        if self.templates().iter().all(Option::is_none) {
            return Ok(Request::default());
        }
        let mut budget = budget_for(publication.message);
        let fields = Fields::new(Input::Message(publication), Details::default(), None);
        self.render(&Scope { row: &fields.all(&mut budget)?, aliases: &[], fields: &fields }, &mut budget)
    }

    const fn templates(&self) -> [Option<&Template>; 3] {
        [self.body.as_ref(), self.path.as_ref(), self.key.as_ref()]
    }

    fn digests(&self) -> [&str; 3] {
        self.templates().map(|template| template.map_or("", |it| &it.digest))
    }

    /// Applies the templates that have changed since a rule made this request. A part stays as it is if its new template
    /// cannot be filled in, because the rule may have changed with it.
    fn rerender(&self, mut request: Request, publication: &Publication<'_>) -> Request {
        let message = publication.message;
        let made_with = user_properties(message, DIGESTS_PROPERTY).next();
        let [body, path, key] = match (made_with, &self.path, &request.path) {
            (Some(digests), ..) => std::array::from_fn(|at| digests.split(',').nth(at) != Some(self.digests()[at])),
            // The row had no room for its digests.
            (None, Some(template), Some(path)) => [false, !template.could_render(path), false],
            (None, template, path) => [false, template.is_some() != path.is_some(), false],
        };
        if !(body || path || key) {
            return request;
        }
        let (values, budget) =
            (user_properties(message, VALUES_PROPERTY).collect::<String>(), &mut budget_for(message));
        let fields = Fields::new(Input::Message(publication), Details::default(), None);
        let row = made_with.is_some_and(|digests| digests.starts_with(',')).then(|| message.payload());
        let saved = SavedValues::read(values.as_bytes(), message.payload(), budget)
            .unwrap_or_else(|| SavedValues::from_queue(&fields, row, budget));
        let mut short = |template| saved.render(template, &fields, budget).filter(|text| text.len() <= MAX_PATH_LEN);
        if path {
            request.path =
                self.path.as_ref().and_then(|it| short(it).and_then(|it| checked_path(&it).ok()).or(request.path));
        }
        if key {
            request.key = self.key.as_ref().and_then(|it| short(it).or(request.key));
        }
        if body {
            let mut text = Vec::new();
            let new = match &self.body {
                Some(template) => saved.render(template, &fields, budget),
                None => saved.row().and_then(|row| json::write(&row, &mut text, budget).ok()).map(|()| text),
            };
            request.body = new.or(request.body);
        }
        request
    }

    fn render(&self, scope: &Scope<'_, '_>, budget: &mut Budget) -> Result<Request> {
        let mut render = |name: &str, template: &Option<Template>, most: usize| {
            let Some(template) = template else { return Ok(None) };
            match template.render(scope, budget) {
                Ok(text) if text.len() > most => Err(Failure::new(format!("{name} has more than {most} bytes"))),
                text => text.map(Some).map_err(|failure| failure.context(name)),
            }
        };
        let (body, key) = (render("body", &self.body, usize::MAX)?, render("key", &self.key, MAX_PATH_LEN)?);
        let path = render("path", &self.path, MAX_PATH_LEN)?.map(|path| checked_path(&path)).transpose()?;
        Ok(Request { body, path, key })
    }

    /// The properties and the payload under which a row waits in the queue.
    pub(crate) fn encode(
        &self,
        scope: &Scope<'_, '_>,
        is_in_loop: bool,
        budget: &mut Budget,
    ) -> Result<(Vec<u8>, Vec<u8>)> {
        let (Request { body, path, key }, mut properties) = (self.render(scope, budget)?, Vec::new());
        path.iter().for_each(|path| put_user_property(&mut properties, PATH_PROPERTY, path));
        if let Some(key) = key {
            crate::action::put_binary(&mut properties, CORRELATION_DATA, &key)?;
        }
        let row = || {
            let mut row = Vec::with_capacity(256);
            json::write_object(scope.row, &mut row, budget).map(|()| row)
        };
        let body = body.map_or_else(row, Ok)?;
        budget.allocate(properties.len())?;
        // The optional properties below must not make the output too large.
        let (needed, most) = (properties.len(), budget.limits.max_packet_size.saturating_sub(body.len()));
        put_user_property(&mut properties, DIGESTS_PROPERTY, &self.digests().join(","));
        if self.templates().iter().any(Option::is_some) {
            let room = most.saturating_sub(properties.len());
            let templates = self.templates().into_iter().flatten();
            let values = budget
                .run_on_side_budget(|budget| save(scope, templates, &body, is_in_loop, room, budget))
                .unwrap_or_default();
            let mut rest = crate::value::utf8(&values)?;
            while !rest.is_empty() {
                let (part, after) = rest.split_at(rest.floor_char_boundary(u16::MAX.into()));
                put_user_property(&mut properties, VALUES_PROPERTY, part);
                rest = after;
            }
        }
        if properties.len() > most {
            properties.truncate(needed);
        }
        Ok((properties, body))
    }
}

fn budget_for(message: &Message) -> Budget {
    let max_packet_size = message.heap_size().max(Limits::default().max_packet_size);
    Budget::new(Limits { max_packet_size, ..Limits::default() })
}

fn user_properties<'m>(message: &'m Message, wanted: &str) -> impl Iterator<Item = &'m str> {
    properties(message.properties()).filter_map(move |property| match property {
        Property::User(name, value) if name == wanted => Some(value),
        _ => None,
    })
}

fn checked_path(path: &[u8]) -> Result<String> {
    let path = String::from_utf8_lossy(path).into_owned();
    if path.split('?').take(1).flat_map(|path| path.split('/')).any(|segment| matches!(segment, "." | "..")) {
        return Err(Failure::new("path: a segment is `.` or `..`, which would lead to another path"));
    }
    Ok(path)
}

impl Request {
    /// Reads an output of a rule from the queue of a bridge. `None` for any other message.
    #[must_use]
    pub fn of_output(message: &Message) -> Option<Self> {
        message.topic_bytes().starts_with(TOPIC_PREFIX.as_bytes()).then_some(())?;
        let mut request = Self { body: Some(message.payload().to_vec()), ..Self::default() };
        for property in properties(message.properties()) {
            match property {
                Property::User(PATH_PROPERTY, path) => request.path = Some(path.to_owned()),
                Property::CorrelationData(key) => request.key = Some(key.to_vec()),
                _ => {}
            }
        }
        Some(request)
    }
}
