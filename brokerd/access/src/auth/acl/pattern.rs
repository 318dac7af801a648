//! Matches the topic filters of rules with the topics and filters of clients. The values of placeholders are never
//! pasted into the filter: each value is compared as one literal level.
//!
//! A placeholder without a usable value is a *gap*. An `allow` with a gap matches nothing. In a `deny`, the gap stands for
//! every value, which is one or more levels.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::ControlFlow;
use std::str::Split;

use brokerd_config::{attribute_name, has_foreign_value};

use super::Subject;
use crate::identities::plain_name;

const CLIENT_ID: &str = "%c";
const USER: &str = "%u";
const TENANT: &str = "${tenant}";
/// Each placeholder stands for itself.
const PLACEHOLDER_SUBJECT: Subject<'static> =
    Subject { client_id: CLIENT_ID, user: Some(USER), identity: None, ip: IpAddr::V4(Ipv4Addr::UNSPECIFIED) };

/// A topic filter whose levels may be `%c`, `%u`, `${tenant}` or `${client_attrs.NAME}`.
#[derive(Debug)]
pub(in crate::auth) struct Pattern {
    levels: Box<[Level]>,
    has_placeholders: bool,
}

/// A placeholder at its level of a pattern.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Placeholder(usize, Level);

impl Placeholder {
    pub(super) fn is_gap(&self, subject: &Subject<'_>) -> bool {
        self.1.is_gap(self.0, subject)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Level {
    /// `+`
    Any,
    /// Its name.
    Attribute(Box<str>),
    ClientId,
    /// A level that a database has for a client who lacks its value.
    Gap,
    Literal(Box<str>),
    /// Literals and placeholders within one level. Only the rules of a login have it.
    Parts(Box<[Self]>),
    /// `#`
    Rest,
    Tenant,
    User,
    /// `%u` beside `${tenant}`.
    UserOfTenant,
}

impl Pattern {
    /// Rejects placeholders of other brokers, and placeholders within a level. As literals they would silently match
    /// nothing.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if !mqtt::topic::valid_filter(text) {
            return Err(format!("`{text}` is not a topic filter"));
        }
        if text.starts_with("$share/") {
            return Err(format!(
                "`{text}`: rules for shared subscriptions apply to their filter: remove `$share/group/`"
            ));
        }
        let level = |level: &str| match level {
            "+" => Ok(Level::Any),
            "#" => Ok(Level::Rest),
            CLIENT_ID => Ok(Level::ClientId),
            USER if text.split('/').any(|level| level == TENANT) => Ok(Level::UserOfTenant),
            USER => Ok(Level::User),
            TENANT => Ok(Level::Tenant),
            _ if let Some(name) = level.strip_prefix("${").and_then(|it| attribute_name(it.strip_suffix('}')?)) => {
                Ok(Level::Attribute(name.into()))
            }
            _ if [CLIENT_ID, USER].iter().any(|part| level.contains(part)) || has_foreign_value(level) => Err(format!(
                "`{text}`: use `%c` for the client id and `%u` for the user name, or ${{tenant}} or \
                 ${{client_attrs.NAME}}, each as a whole topic level"
            )),
            _ => Ok(Level::Literal(level.into())),
        };
        let levels = text.split('/').map(level).collect::<Result<Box<[_]>, _>>()?;
        let has_values = levels.iter().any(Level::is_placeholder);
        Ok(Self { levels, has_placeholders: has_values })
    }

    /// Like [`Self::parse`], but a level may have EMQX's placeholders within it, as in `dev-${clientid}`.
    pub(in crate::auth) fn parse_with_parts(text: &str) -> Result<Self, String> {
        let is_composed = |level: &str| level.contains("${") && Self::parse(level).is_err();
        let plain: Vec<&str> = text.split('/').map(|level| if is_composed(level) { "_" } else { level }).collect();
        let mut pattern = Self::parse(&plain.join("/"))?;
        for (level, text) in pattern.levels.iter_mut().zip(text.split('/')).filter(|(_, text)| is_composed(text)) {
            *level =
                Level::parse_parts(text).ok_or_else(|| format!("`{text}` has a wildcard or an unknown placeholder"))?;
            pattern.has_placeholders = true;
        }
        Ok(pattern)
    }

    /// A filter in which nothing is a placeholder.
    pub(in crate::auth) fn literal(text: &str) -> Option<Self> {
        let level = |level: &str| match level {
            "+" => Level::Any,
            "#" => Level::Rest,
            _ => Level::Literal(level.into()),
        };
        mqtt::topic::valid_filter(text)
            .then(|| Self { levels: text.split('/').map(level).collect(), has_placeholders: false })
    }

    /// Makes a gap of each level that contains `mark`.
    pub(in crate::auth) fn open_gaps(&mut self, mark: char) {
        for level in &mut self.levels {
            if matches!(level, Level::Literal(text) if text.contains(mark)) {
                *level = Level::Gap;
                self.has_placeholders = true;
            }
        }
    }

    /// Whether this pattern matches every topic that `filter` matches. A topic name is a filter that matches only
    /// itself.
    pub(in crate::auth) fn covers(&self, subject: &Subject<'_>, filter: &str) -> bool {
        // [MQTT-4.7.2-1]: a wildcard in the first level does not match topics that begin with `$`.
        if self.has_gap(subject) || (filter.starts_with('$') && self.begins_with_wildcard()) {
            return false;
        }
        let mut asked = filter.split('/');
        for (at, level) in self.levels.iter().enumerate() {
            match (level, asked.next()) {
                (Level::Rest, _) => return true, // `a/#` also matches its parent `a` [MQTT-4.7.1-2]
                // `+/#` covers `#`, because every topic has at least one level.
                (Level::Any, Some("#")) => return at == 0 && self.levels[1..] == [Level::Rest],
                (Level::Any, Some(_)) => {}
                (level, Some(asked)) if level.fits(subject, asked) => {}
                _ => return false,
            }
        }
        asked.next().is_none()
    }

    pub(in crate::auth) fn is_exactly(&self, subject: &Subject<'_>, filter: &str) -> bool {
        !self.has_gap(subject) && self.levels.iter().map(|level| level.text(subject)).eq(filter.split('/').map(Some))
    }

    /// Whether this pattern matches everything that `other` matches, for any client.
    pub(super) fn includes(&self, other: &Self) -> bool {
        self.covers(&PLACEHOLDER_SUBJECT, &other.to_string())
    }

    /// Whether a topic can match both this pattern and `filter`. Only denials ask this, so gaps match.
    pub(in crate::auth) fn overlaps(&self, subject: &Subject<'_>, filter: &str) -> bool {
        let is_system = matches!(self.levels.first(), Some(Level::Literal(text)) if text.starts_with('$'));
        if (filter.starts_with('$') && self.begins_with_wildcard()) || (is_system && filter.starts_with(['+', '#'])) {
            return false;
        }
        let mut asked = filter.split('/');
        let mut gaps = self.gaps(subject);
        let Some(first) = gaps.next() else { return overlap(&self.levels, subject, asked) };
        if let ControlFlow::Break(overlaps) = skip_overlapping(&self.levels[..first], subject, &mut asked) {
            return overlaps;
        }
        // Several gaps count as one, so that the time stays linear in the length of the filter.
        let tail = &self.levels[gaps.last().unwrap_or(first) + 1..];
        while let Some(level) = asked.next() {
            if level == "#" || overlap(tail, subject, asked.clone()) {
                return true;
            }
        }
        false
    }

    /// The levels before a `#` or a [`Level::Gap`], with `+` for each placeholder.
    pub(super) fn index_levels(&self) -> impl Iterator<Item = &str> {
        self.levels.iter().map_while(|level| match level {
            Level::Literal(text) => Some(&**text),
            Level::Rest | Level::Gap => None,
            _ => Some("+"),
        })
    }

    /// Whether the pattern has a gap for a client without a user name.
    pub(super) fn needs_user_name(&self) -> bool {
        self.levels.contains(&Level::User) || self.levels.contains(&Level::UserOfTenant)
    }

    pub(super) fn uses_attributes(&self) -> bool {
        self.levels.iter().any(|level| matches!(level, Level::Attribute(_)))
    }

    pub(super) fn uses_tenant(&self) -> bool {
        self.levels.contains(&Level::Tenant)
    }

    pub(in crate::auth) fn begins_with_wildcard(&self) -> bool {
        matches!(self.levels.first(), Some(Level::Any | Level::Rest))
    }

    pub(super) fn placeholders(&self) -> impl Iterator<Item = Placeholder> {
        let placeholders = self.levels.iter().enumerate().filter(|(_, level)| level.is_placeholder());
        placeholders.map(|(at, level)| Placeholder(at, level.clone()))
    }

    pub(super) fn has_gap(&self, subject: &Subject<'_>) -> bool {
        self.has_placeholders && self.gaps(subject).next().is_some()
    }

    fn gaps(&self, subject: &Subject<'_>) -> impl Iterator<Item = usize> {
        (0..self.levels.len()).filter(move |at| self.levels[*at].is_gap(*at, subject))
    }
}

/// Whether a topic matches both `levels`, which have no gap, and `asked`.
fn overlap(levels: &[Level], subject: &Subject<'_>, mut asked: Split<'_, char>) -> bool {
    match skip_overlapping(levels, subject, &mut asked) {
        ControlFlow::Break(overlaps) => overlaps,
        ControlFlow::Continue(()) => asked.next().is_none_or(|level| level == "#"),
    }
}

/// Takes one level from `asked` for each of `levels`. Stops with the result if later levels cannot change it.
fn skip_overlapping(levels: &[Level], subject: &Subject<'_>, asked: &mut Split<'_, char>) -> ControlFlow<bool> {
    for level in levels {
        match (level, asked.next()) {
            (Level::Rest, _) | (_, Some("#")) => return ControlFlow::Break(true),
            (Level::Any, Some(_)) | (_, Some("+")) => {}
            (level, Some(asked)) if level.fits(subject, asked) => {}
            _ => return ControlFlow::Break(false),
        }
    }
    ControlFlow::Continue(())
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, level) in self.levels.iter().enumerate() {
            write!(f, "{}{level}", if at == 0 { "" } else { "/" })?;
        }
        Ok(())
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Attribute(name) => write!(f, "${{client_attrs.{name}}}"),
            Self::Tenant => f.write_str(TENANT),
            Self::Parts(parts) => parts.iter().try_for_each(|part| part.fmt(f)),
            _ => f.write_str(self.text(&PLACEHOLDER_SUBJECT).unwrap_or_default()),
        }
    }
}

impl Level {
    fn parse_parts(text: &str) -> Option<Self> {
        let literal = |text: &str| (!text.is_empty()).then(|| Self::Literal(text.into()));
        let mut pieces = text.split("${");
        let mut parts = Vec::from_iter(literal(pieces.next()?));
        for piece in pieces {
            let (name, rest) = piece.split_once('}')?;
            parts.push(match name {
                "clientid" => Self::ClientId,
                "username" => Self::User,
                "tenant" => Self::Tenant,
                _ => Self::Attribute(attribute_name(name)?.into()),
            });
            parts.extend(literal(rest));
        }
        (!text.contains(['+', '#', '\0'])).then(|| Self::Parts(parts.into()))
    }

    /// Whether this level, which is no wildcard, is `asked` for this client.
    fn fits(&self, subject: &Subject<'_>, asked: &str) -> bool {
        let Self::Parts(parts) = self else { return self.value(subject) == Some(asked) };
        parts.iter().try_fold(asked, |rest, part| rest.strip_prefix(part.value(subject)?)) == Some("")
    }

    const fn is_placeholder(&self) -> bool {
        !matches!(self, Self::Any | Self::Literal(_) | Self::Rest)
    }

    /// A value must be a single level without special meaning. Otherwise a client with the id `#` could access everything
    /// (CVE-2017-7650), and one with the id `$SYS` the broker's own topics.
    fn is_gap(&self, at: usize, subject: &Subject<'_>) -> bool {
        if let Self::Parts(parts) = self {
            return parts.iter().enumerate().any(|(place, part)| part.is_gap(at + place, subject));
        }
        let is_unsafe = |value: &str| value.contains(['+', '#', '/', '\0']) || at == 0 && value.starts_with('$');
        self.is_placeholder() && self.value(subject).is_none_or(is_unsafe)
    }

    /// The text of this level; `None` for wildcards, and for a placeholder whose value the client lacks.
    fn value<'a>(&'a self, subject: &Subject<'a>) -> Option<&'a str> {
        match self {
            Self::Literal(text) => Some(text),
            Self::ClientId => Some(subject.client_id),
            // In the ACL file, a user name has its tenant and is a gap, because two tenants would share the topic.
            Self::User if subject.identity.is_none_or(|it| it.mountpoint().is_none()) => subject.user,
            Self::User | Self::UserOfTenant => subject.user.map(plain_name),
            Self::Tenant => Some(subject.identity?.tenant()).filter(|value| !value.is_empty()),
            Self::Attribute(name) => subject.identity?.attribute(name).filter(|value| !value.is_empty()),
            Self::Any | Self::Gap | Self::Parts(_) | Self::Rest => None,
        }
    }

    /// Like [`Self::value`], with the wildcards.
    fn text<'a>(&'a self, subject: &Subject<'a>) -> Option<&'a str> {
        match self {
            Self::Any => Some("+"),
            Self::Rest => Some("#"),
            _ => self.value(subject),
        }
    }
}
