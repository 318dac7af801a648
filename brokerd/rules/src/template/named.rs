//! Templates with a fixed set of names, for requests that are not made from a message, such as a login. A value is always
//! text: unlike in a rule, a value that looks like JSON does not become JSON.

use std::borrow::Cow;

use percent_encoding::percent_encode;

use super::escape::RESERVED;
use super::escape_context::EscapeContext;
use super::{Key, OutputKind, Part, Template};
use crate::error::suggestion;

/// Where the result goes, which decides how values are escaped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    Json,
    /// A path with a query.
    Url,
    Form,
    /// The value of an HTTP header.
    Header,
    /// A protocol that sends the length of the result, so that nothing needs an escape.
    Raw,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filling<'a> {
    Text(Cow<'a, [u8]>),
    /// A number or a boolean. In JSON, it has quotes only if the template has them.
    Literal(String),
}

/// A value cannot be escaped safely for its position: the receiver would read it differently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unfit;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedTemplate {
    template: Template,
    syntax: Syntax,
}

impl NamedTemplate {
    /// # Errors
    /// The text is invalid, or has a placeholder that is not among `names`. The name `a.NAME` allows `${a.b}`.
    pub fn parse(text: &str, syntax: Syntax, names: &[&str]) -> Result<Self, String> {
        let mut template =
            Template::parse(text, if syntax == Syntax::Json { OutputKind::Body } else { OutputKind::Url })?;
        for part in &mut template.parts {
            if let [Key::Name(group), Key::Name(member)] = &part.path[..]
                && names.contains(&&*format!("{group}.NAME"))
            {
                part.path = [Key::Name(format!("{group}.{member}").into())].into();
                continue;
            }
            if names.contains(&name(part)) {
                continue;
            }
            let remedy = suggestion(name(part), names.iter().copied(), &format!("use {}", names.join(", ")));
            return Err(format!("`{}` is no placeholder here: {remedy}", part.source));
        }
        if syntax == Syntax::Json && !template.is_json {
            return Err("is not JSON: correct it, or set the header Content-Type to that of a form".into());
        }
        Ok(Self { template, syntax })
    }

    /// The name of each placeholder, with the fixed text before it.
    pub fn parts(&self) -> impl Iterator<Item = (&str, &str)> {
        self.template.parts.iter().map(|part| (&*part.before, name(part)))
    }

    /// The fixed text after the last placeholder.
    #[must_use]
    pub fn end(&self) -> &str {
        &self.template.end
    }

    /// # Errors
    /// A value is not allowed at its position.
    pub fn fill<'a>(&self, value: &dyn Fn(&str) -> Filling<'a>) -> Result<Vec<u8>, Unfit> {
        let mut out = Vec::with_capacity(128);
        for part in &self.template.parts {
            out.extend_from_slice(part.before.as_bytes());
            match value(name(part)) {
                Filling::Literal(text) if part.context == EscapeContext::Json => out.extend_from_slice(text.as_bytes()),
                Filling::Literal(text) => self.write(part.context, text.as_bytes(), &mut out)?,
                Filling::Text(text) => self.write(part.context, &text, &mut out)?,
            }
        }
        out.extend_from_slice(self.template.end.as_bytes());
        Ok(out)
    }

    fn write(&self, place: EscapeContext, text: &[u8], out: &mut Vec<u8>) -> Result<(), Unfit> {
        let is_dots = |segment: &[u8]| matches!(segment, b"." | b"..");
        match self.syntax {
            Syntax::Json => {
                let quoted = serde_json::to_vec(std::str::from_utf8(text).map_err(|_| Unfit)?).map_err(|_| Unfit)?;
                let quotes = usize::from(place == EscapeContext::InJsonString);
                out.extend_from_slice(&quoted[quotes..quoted.len() - quotes]);
            }
            // Servers resolve dots in a path, and some do it after they have decoded the slashes.
            Syntax::Url if !out.contains(&b'?') && text.split(|byte| b"/\\".contains(byte)).any(is_dots) => {
                return Err(Unfit);
            }
            Syntax::Url | Syntax::Form => {
                percent_encode(text, RESERVED).for_each(|part| out.extend_from_slice(part.as_bytes()));
            }
            // A header has no escapes, and servers remove the spaces around its value.
            Syntax::Header if text.iter().any(u8::is_ascii_control) || text.trim_ascii() != text => return Err(Unfit),
            Syntax::Header | Syntax::Raw => out.extend_from_slice(text),
        }
        Ok(())
    }
}

/// Empty for a path, which no set of names contains.
fn name(part: &Part) -> &str {
    if let [Key::Name(name)] = &part.path[..] { name } else { "" }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn fill_template(template: &str, syntax: Syntax, text: &str) -> Option<String> {
        let value = |name: &str| match name {
            "qos" => Filling::Literal("1".into()),
            _ => Filling::Text(text.as_bytes().into()),
        };
        let template = NamedTemplate::parse(template, syntax, &["user", "qos"]).unwrap();
        template.fill(&value).ok().map(|bytes| String::from_utf8(bytes).unwrap())
    }

    #[test]
    fn values_stay_text_in_json() {
        let template = r#"{"a":"${user}","b":${user},"c":"<${user}>","${user}":0,"d":"${qos}","e":${qos}}"#;
        for text in ["17", "true", r#"{"$ne":1}"#, "x\",\"a\":\"y", "\\", "\r\n", "${qos}", ""] {
            let json: serde_json::Value =
                serde_json::from_str(&fill_template(template, Syntax::Json, text).unwrap()).unwrap();
            let wanted = serde_json::json!({"a": text, "b": text, "c": format!("<{text}>"), text: 0, "d": "1", "e": 1});
            assert_eq!(json, wanted);
        }
    }

    #[test]
    fn values_stay_in_their_part_of_a_url() {
        let url = |text| fill_template("/u/${user}/x?q=${user}", Syntax::Url, text);
        assert_eq!(url("a/b?&= #").unwrap(), "/u/a%2Fb%3F%26%3D%20%23/x?q=a%2Fb%3F%26%3D%20%23");
        assert_eq!([url(".."), url("."), url("../admin")], [None, None, None]);
        assert_eq!(fill_template("/?q=${user}", Syntax::Url, "..").unwrap(), "/?q=..");
        assert_eq!(fill_template("q=${user}", Syntax::Form, "..").unwrap(), "q=..");
    }

    #[test]
    fn header_refuses_unsafe_values() {
        let header = |text| fill_template("${user}", Syntax::Header, text);
        assert_eq!(header("a \"b\" ü").unwrap(), "a \"b\" ü");
        assert_eq!([header("a\r\nX: y"), header("admin "), header("\0")], [None, None, None]);
    }

    #[test]
    fn errors_suggest_a_fix() {
        let why = |text, syntax| NamedTemplate::parse(text, syntax, &["username"]).unwrap_err();
        assert!(why("${usernam}", Syntax::Raw).contains("username"));
        assert!(why("${client_attrs.site}", Syntax::Raw).contains("`${client_attrs.site}` is no placeholder"));
        assert!(why("a=${username}", Syntax::Json).contains("Content-Type"));
    }
}
