//! Matches the topic filters of rules with the topics and filters of clients. The values of `%c` and `%u` are never
//! pasted into the filter: each value is compared as one literal level.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use brokerd_config::has_foreign_value;

use super::Subject;

const CLIENT_ID: &str = "%c";
const USER: &str = "%u";
/// Each placeholder stands for itself.
const PLACEHOLDER_SUBJECT: Subject<'static> =
    Subject { client_id: CLIENT_ID, user: Some(USER), ip: IpAddr::V4(Ipv4Addr::UNSPECIFIED) };

/// A topic filter whose levels may be `%c` or `%u`.
#[derive(Debug)]
pub(in crate::auth) struct Pattern {
    levels: Box<[Level]>,
    has_placeholders: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Level {
    /// `+`
    Any,
    ClientId,
    Literal(Box<str>),
    /// `#`
    Rest,
    User,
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
            USER => Ok(Level::User),
            _ if [CLIENT_ID, USER].iter().any(|part| level.contains(part)) || has_foreign_value(level) => Err(format!(
                "`{text}`: use `%c` for the client id and `%u` for the user name, each as a whole topic level"
            )),
            _ => Ok(Level::Literal(level.into())),
        };
        let levels = text.split('/').map(level).collect::<Result<Box<[_]>, _>>()?;
        let has_values = levels.iter().any(|level| matches!(level, Level::ClientId | Level::User));
        Ok(Self { levels, has_placeholders: has_values })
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

    /// Whether this pattern matches every topic that `filter` matches. A topic name is a filter that matches only
    /// itself.
    pub(in crate::auth) fn covers(&self, subject: &Subject<'_>, filter: &str) -> bool {
        // [MQTT-4.7.2-1]: a wildcard in the first level does not match topics that begin with `$`.
        if !self.has_safe_placeholder_values(subject) || (filter.starts_with('$') && self.begins_with_wildcard()) {
            return false;
        }
        let mut asked = filter.split('/');
        for (at, level) in self.levels.iter().enumerate() {
            match (level, asked.next()) {
                (Level::Rest, _) => return true, // `a/#` also matches its parent `a` [MQTT-4.7.1-2]
                // `+/#` covers `#`, because every topic has at least one level.
                (Level::Any, Some("#")) => return at == 0 && self.levels[1..] == [Level::Rest],
                (Level::Any, Some(_)) => {}
                (level, Some(asked)) if level.value(subject) == Some(asked) => {}
                _ => return false,
            }
        }
        asked.next().is_none()
    }

    pub(in crate::auth) fn is_exactly(&self, subject: &Subject<'_>, filter: &str) -> bool {
        self.has_safe_placeholder_values(subject)
            && self.levels.iter().map(|level| level.text(subject)).eq(filter.split('/').map(Some))
    }

    /// Whether this pattern matches everything that `other` matches, for any client.
    pub(super) fn includes(&self, other: &Self) -> bool {
        self.covers(&PLACEHOLDER_SUBJECT, &other.to_string())
    }

    pub(in crate::auth) fn overlaps(&self, subject: &Subject<'_>, filter: &str) -> bool {
        let asks_for_all = filter.starts_with(['+', '#']);
        let is_system = |level: &Level| level.value(subject).is_some_and(|value| value.starts_with('$'));
        let apart = (filter.starts_with('$') && self.begins_with_wildcard())
            || (asks_for_all && self.levels.first().is_some_and(is_system));
        if !self.has_safe_placeholder_values(subject) || apart {
            return false;
        }
        let mut asked = filter.split('/');
        for level in &self.levels {
            match (level, asked.next()) {
                (Level::Rest, _) | (_, Some("#")) => return true,
                (Level::Any, Some(_)) | (_, Some("+")) => {}
                (level, Some(asked)) if level.value(subject) == Some(asked) => {}
                _ => return false,
            }
        }
        asked.next().is_none_or(|level| level == "#")
    }

    /// The levels without a last `#`, and with `+` for each placeholder.
    pub(super) fn index_levels(&self) -> impl Iterator<Item = &str> {
        self.levels.iter().map_while(|level| match level {
            Level::Literal(text) => Some(&**text),
            Level::Any | Level::ClientId | Level::User => Some("+"),
            Level::Rest => None,
        })
    }

    /// Whether the pattern matches nothing for a client without a user name.
    pub(super) fn needs_user_name(&self) -> bool {
        self.levels.contains(&Level::User)
    }

    pub(in crate::auth) fn begins_with_wildcard(&self) -> bool {
        matches!(self.levels.first(), Some(Level::Any | Level::Rest))
    }

    /// Whether all values that this pattern needs exist, and are single levels without special meaning. Otherwise a
    /// client with the id `#` could access everything (CVE-2017-7650), and one with the id `$SYS` the broker's own
    /// topics.
    fn has_safe_placeholder_values(&self, subject: &Subject<'_>) -> bool {
        if !self.has_placeholders {
            return true;
        }
        self.levels.iter().enumerate().all(|(at, level)| match level {
            Level::ClientId | Level::User => level.value(subject).is_some_and(|value| {
                let means_more = value.contains(['+', '#', '/', '\0']) || (at == 0 && value.starts_with('$'));
                !means_more
            }),
            Level::Any | Level::Literal(_) | Level::Rest => true,
        })
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let levels = self.levels.iter().filter_map(|level| level.text(&PLACEHOLDER_SUBJECT));
        levels.enumerate().try_for_each(|(at, text)| write!(f, "{}{text}", if at == 0 { "" } else { "/" }))
    }
}

impl Level {
    /// The text of this level; `None` for wildcards, and for `%u` of a client without a user name.
    fn value<'a>(&'a self, subject: &Subject<'a>) -> Option<&'a str> {
        match self {
            Self::Literal(text) => Some(text),
            Self::ClientId => Some(subject.client_id),
            Self::User => subject.user,
            Self::Any | Self::Rest => None,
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
