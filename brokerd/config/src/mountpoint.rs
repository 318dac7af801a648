//! The template of a listener's `mountpoint`. Two clients get the same prefix only if they have the same values.

use std::fmt;

use super::client_attributes::attribute_name;

pub(super) const MOUNTPOINT_HINT: &str = "topic levels that end with /, as in \"tenants/${tenant}/\"";
const MAX_TEMPLATE_LEN: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mountpoint {
    levels: Vec<Level>,
}

/// A level has at most one placeholder. With `${a}-${b}`, the values `x-y` and `z` would equal `x` and `y-z`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Level {
    before: String,
    variable: Option<Variable>,
    after: String,
}

/// A placeholder of a [`Mountpoint`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Variable {
    Username,
    ClientId,
    Tenant,
    Attribute(String),
}

impl Variable {
    fn parse(name: &str) -> Option<Self> {
        match name {
            "username" => Some(Self::Username),
            "clientid" => Some(Self::ClientId),
            "tenant" => Some(Self::Tenant),
            _ => attribute_name(name).map(|name| Self::Attribute(name.to_owned())),
        }
    }

    pub(super) fn attribute(&self) -> Option<&str> {
        if let Self::Attribute(name) = self { Some(name) } else { None }
    }
}

impl fmt::Display for Variable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Username => f.write_str("${username}"),
            Self::ClientId => f.write_str("${clientid}"),
            Self::Tenant => f.write_str("${tenant}"),
            Self::Attribute(name) => write!(f, "${{client_attrs.{name}}}"),
        }
    }
}

impl fmt::Display for Mountpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.levels.iter().try_for_each(|Level { before, variable, after }| match variable {
            Some(variable) => write!(f, "{before}{variable}{after}/"),
            None => write!(f, "{before}/"),
        })
    }
}

impl Level {
    fn parse(text: &str) -> Result<Self, String> {
        if ["%c", "%u"].iter().any(|other| text.contains(other)) {
            return Err("write ${clientid} and ${username} instead of %c and %u".into());
        }
        let Some((before, rest)) = text.split_once("${") else {
            return Ok(Self { before: text.to_owned(), variable: None, after: String::new() });
        };
        let (name, after) = rest.split_once('}').ok_or("a placeholder lacks its `}`")?;
        let known = "${username}, ${clientid}, ${tenant} or ${client_attrs.NAME}";
        let variable = Variable::parse(name).ok_or_else(|| format!("`${{{name}}}` is no placeholder: use {known}"))?;
        if after.contains("${") {
            return Err("two placeholders in one level can give two clients the same prefix: put / between them".into());
        }
        Ok(Self { before: before.to_owned(), variable: Some(variable), after: after.to_owned() })
    }

    /// The value for which this level becomes `text`.
    fn value_in<'t>(&self, text: &'t str) -> Option<&'t str> {
        let value = text.strip_prefix(&*self.before)?.strip_suffix(&*self.after)?;
        (value.is_empty() == self.variable.is_none()).then_some(value)
    }

    fn may_equal(&self, other: &Self) -> bool {
        match (&self.variable, &other.variable) {
            (_, None) => self.value_in(&other.before).is_some(),
            (None, _) => other.value_in(&self.before).is_some(),
            _ => {
                (self.before.starts_with(&other.before) || other.before.starts_with(&self.before))
                    && (self.after.ends_with(&other.after) || other.after.ends_with(&self.after))
            }
        }
    }
}

impl Mountpoint {
    /// # Errors
    /// The text is no valid mountpoint. The message has the remedy.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.len() > MAX_TEMPLATE_LEN || text.contains(['+', '#']) || text.contains(char::is_control) {
            return Err(format!("expected at most {MAX_TEMPLATE_LEN} bytes, without +, # and control characters"));
        }
        if text.starts_with('$') && !text.starts_with("${") {
            return Err("topics that begin with $ belong to the broker: choose another first level".into());
        }
        let levels = text.strip_suffix('/').ok_or("add a / at the end, or the prefix `a` would include `ab`")?;
        Ok(Self { levels: levels.split('/').map(Level::parse).collect::<Result<_, _>>()? })
    }

    pub fn variables(&self) -> impl Iterator<Item = &Variable> {
        self.levels.iter().filter_map(|level| level.variable.as_ref())
    }

    /// The prefix of one client.
    ///
    /// # Errors
    /// A value is missing, or could widen the prefix. The message names the placeholder and the value.
    pub fn fill<'v>(&self, value_of: impl Fn(&Variable) -> Option<&'v str>) -> Result<String, String> {
        const MAX_VALUE_LEN: usize = 256;
        let mut prefix = String::new();
        for Level { before, variable, after } in &self.levels {
            prefix += before;
            if let Some(variable) = variable {
                let value = value_of(variable).ok_or_else(|| format!("{variable} is missing"))?;
                let why = match value {
                    "" => "is empty".to_owned(),
                    _ if value.len() > MAX_VALUE_LEN => format!("has more than {MAX_VALUE_LEN} bytes"),
                    _ if value.contains(['/', '+', '#']) => format!("is {value:?}, which contains /, + or #"),
                    _ if value.starts_with('$') => format!("is {value:?}, which begins with $"),
                    _ if value.contains(char::is_control) => format!("is {value:?}, which has a control character"),
                    _ => String::new(),
                };
                if !why.is_empty() {
                    return Err(format!("{variable} {why}"));
                }
                prefix += value;
            }
            prefix += after;
            prefix.push('/');
        }
        Ok(prefix)
    }

    /// Whether these levels of a topic or filter match the whole prefix of some client.
    #[must_use]
    pub fn matches(&self, levels: &[&str]) -> bool {
        levels.len() == self.levels.len()
            && self.levels.iter().zip(levels).all(|(own, level)| *level == "+" || own.value_in(level).is_some())
    }

    /// The rest of a filter after the levels of this prefix. `None` if it matches the prefix of no client.
    pub(super) fn strip_from<'f>(&self, mut filter: &'f str, is_tenant: impl Fn(&str) -> bool) -> Option<&'f str> {
        for level in &self.levels {
            if filter == "#" {
                break;
            }
            let (text, rest) = filter.split_once('/')?;
            let is_possible = |value| level.variable != Some(Variable::Tenant) || is_tenant(value);
            if text != "+" && !level.value_in(text).is_some_and(is_possible) {
                return None;
            }
            filter = rest;
        }
        Some(filter)
    }

    /// This template with a fixed text in place of a placeholder.
    pub(super) fn with_value(&self, variable: &Variable, value: &str) -> Self {
        let fill = |level: &Level| match level.variable.as_ref() == Some(variable) {
            true => {
                Level { before: [&level.before, value, &level.after].concat(), variable: None, after: <_>::default() }
            }
            false => level.clone(),
        };
        Self { levels: self.levels.iter().map(fill).collect() }
    }

    /// This template with another name for a placeholder.
    pub(super) fn renamed(&self, from: &Variable, to: &Variable) -> Self {
        let mut renamed = self.clone();
        let variables = renamed.levels.iter_mut().filter_map(|level| level.variable.as_mut());
        variables.filter(|variable| *variable == from).for_each(|variable| *variable = to.clone());
        renamed
    }

    /// If a client could have this topic, returns the value of `${tenant}` in it, which is empty without that placeholder.
    pub(super) fn tenant_in<'t>(&self, topic: &'t str) -> Option<&'t str> {
        let (mut rest, mut tenant) = (topic, "");
        for level in &self.levels {
            let (text, after) = rest.split_once('/')?;
            let value = level.value_in(text)?;
            if level.variable == Some(Variable::Tenant) {
                tenant = value;
            }
            rest = after;
        }
        Some(tenant)
    }

    /// Whether clients of two different tenants can have a topic in common, if one has this template and one the other.
    pub(super) fn may_overlap(&self, other: &Self) -> bool {
        let separates = |(a, b): (&Level, &Level)| !a.may_equal(b) || a == b && a.variable == Some(Variable::Tenant);
        !self.levels.iter().zip(&other.levels).any(separates)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn parse(text: &str) -> Mountpoint {
        Mountpoint::parse(text).unwrap()
    }

    #[test]
    fn unsafe_templates_are_refused() {
        for (text, why) in [
            ("acme", "add a /"),
            ("${tenant}", "add a /"),
            ("$SYS/", "belong to the broker"),
            ("a/+/", "without +"),
            ("${username}-${clientid}/", "two placeholders"),
            ("${user}/", "no placeholder"),
            ("${client_attrs.}/", "no placeholder"),
            ("${username/", "lacks its"),
            ("%u/", "instead of %c"),
        ] {
            let error = Mountpoint::parse(text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }

    #[test]
    fn no_value_widens_a_prefix() {
        let mountpoint = parse("/t/u-${username}/");
        assert_eq!(mountpoint.fill(|_| Some("an$n")).unwrap(), "/t/u-an$n/");
        for value in [None, Some(""), Some("a/b"), Some("+"), Some("a#"), Some("$SYS"), Some("a\nb")] {
            let error = mountpoint.fill(|_| value).unwrap_err();
            assert!(error.starts_with("${username} ") && !error.contains('\n'), "{error}");
        }
    }

    #[test]
    fn topic_names_its_tenant() {
        let mountpoint = parse("t/c-${tenant}/${username}/");
        let topics = ["t/c-acme/ann/x", "t/c-acme/ann", "t/c-/ann/x", "u/c-acme/ann/x", "tt/c-acme/ann/x"];
        assert_eq!(topics.map(|topic| mountpoint.tenant_in(topic)), [Some("acme"), None, None, None, None]);
    }

    #[test]
    fn overlap_needs_a_common_topic() {
        for (a, b, overlaps) in [
            ("a/", "b/", false),
            ("a/", "a/b/", true),
            ("${tenant}/", "${tenant}/${username}/", false),
            ("${username}/${tenant}/", "${username}/${tenant}/", false),
            ("${username}/", "${username}/", true),
            ("${tenant}/", "staff/", true),
            ("t-${tenant}/", "staff/", false),
            ("${tenant}/", "x-${tenant}/", true),
        ] {
            assert_eq!([parse(a).may_overlap(&parse(b)), parse(b).may_overlap(&parse(a))], [overlaps; 2], "{a} {b}");
        }
    }
}
