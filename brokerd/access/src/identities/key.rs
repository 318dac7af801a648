use std::borrow::Cow;

/// In bytes.
pub const MAX_NAME_LEN: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    Admin,
    /// A ban. Its name is the target of the ban.
    Ban,
    /// Rules for a client id, whichever user it has.
    Client,
    /// Rules for all clients: one row, [`EVERYBODY`].
    Everybody,
    Group,
    Identity,
    /// A stored rule of the rule engine. See [`super::rules`].
    Rule,
    /// A unit of the stored configuration. See [`super::settings`].
    Setting,
    /// Rules for a user name, whichever source knows the user.
    UserName,
    /// A kind of a later version. This version stores such rows and passes them on.
    Later(char),
}

pub const EVERYBODY: &str = "all";

impl Kind {
    const KNOWN: [Self; 9] = [
        Self::Admin,
        Self::Ban,
        Self::Client,
        Self::Everybody,
        Self::Group,
        Self::Identity,
        Self::Rule,
        Self::Setting,
        Self::UserName,
    ];

    pub(super) const fn letter(self) -> char {
        match self {
            Self::Admin => 'a',
            Self::Ban => 'b',
            Self::Client => 'c',
            Self::Everybody => 'e',
            Self::Group => 'g',
            Self::Identity => 'i',
            Self::Rule => 'r',
            Self::Setting => 's',
            Self::UserName => 'u',
            Self::Later(letter) => letter,
        }
    }

    fn from_letter(letter: char) -> Option<Self> {
        let known = Self::KNOWN.into_iter().find(|kind| kind.letter() == letter);
        known.or_else(|| letter.is_ascii_lowercase().then_some(Self::Later(letter)))
    }
}

/// The key of a row. Keys are ordered by kind, tenant and name, by bytes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key {
    pub kind: Kind,
    /// Usually empty, because most names have no tenant.
    pub tenant: Box<str>,
    pub name: Box<str>,
}

impl Key {
    pub fn new(kind: Kind, name: &str) -> Result<Self, BadName> {
        Self::of_tenant(kind, "", name)
    }

    pub fn of_tenant(kind: Kind, tenant: &str, name: &str) -> Result<Self, BadName> {
        if !tenant.is_empty() {
            check_name(tenant)?;
        }
        check_name(name)?;
        Ok(Self { kind, tenant: tenant.into(), name: name.into() })
    }

    /// The key of an identity, from its [full name](full_name).
    pub(super) fn from_full_name(name: &str) -> Result<Self, BadName> {
        let (tenant, name) = split_tenant(name);
        Self::of_tenant(Kind::Identity, tenant, name)
    }

    /// The stored and transmitted form. No name contains the byte 0.
    pub(super) fn to_text(&self) -> String {
        key_text(self.kind, &self.tenant, &self.name)
    }

    pub(super) fn from_text(text: &str) -> Option<Self> {
        let kind = Kind::from_letter(text.chars().next()?)?;
        let (tenant, name) = text.get(1..)?.split_once('\0')?;
        Self::of_tenant(kind, tenant, name).ok()
    }
}

/// The full name of a user or client of a tenant. It is unique, because neither MQTT nor the table allows the byte 0 in
/// a name. Without a tenant, it is the plain name.
#[must_use]
pub fn full_name<'a>(tenant: &str, name: &'a str) -> Cow<'a, str> {
    if tenant.is_empty() { name.into() } else { format!("{tenant}\0{name}").into() }
}

/// The part of a full name that the client sends, and that rules contain.
#[must_use]
pub(crate) fn plain_name(known: &str) -> &str {
    split_tenant(known).1
}

/// The tenant and the plain name in a full name.
pub(crate) fn split_tenant(full_name: &str) -> (&str, &str) {
    full_name.split_once('\0').unwrap_or(("", full_name))
}

/// The text of a key for a look-up.
pub(super) fn key_text(kind: Kind, tenant: &str, name: &str) -> String {
    let mut text = String::with_capacity(tenant.len() + name.len() + 2);
    text.push(kind.letter());
    text.push_str(tenant);
    text.push('\0');
    text.push_str(name);
    text
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadName {
    #[error("a name needs at least one character")]
    Empty,
    #[error("a name can have at most {MAX_NAME_LEN} bytes")]
    Long,
    /// An invisible character, with which two names could look the same.
    #[error("the name contains the invisible character U+{:04X}", u32::from(*.0))]
    Hidden(char),
    #[error("the name begins or ends with a space")]
    Blank,
}

fn check_name(name: &str) -> Result<(), BadName> {
    if name.is_empty() {
        return Err(BadName::Empty);
    }
    if name.len() > MAX_NAME_LEN {
        return Err(BadName::Long);
    }
    if let Some(hidden) = name.chars().find(|c| c.is_control() || files::is_hidden(*c)) {
        return Err(BadName::Hidden(hidden));
    }
    if name.trim() == name { Ok(()) } else { Err(BadName::Blank) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn identity_key_survives_the_store() {
        for (tenant, name) in [("", "ann"), ("acme", "plant/7 + more#"), ("a", "b"), ("", "ünï")] {
            for kind in Kind::KNOWN.into_iter().chain([Kind::Later('x')]) {
                let key = Key::of_tenant(kind, tenant, name).unwrap();
                assert_eq!(Key::from_text(&key.to_text()), Some(key));
            }
        }
        for text in ["", "i", "iann", "X\0ann", "i\0", "\u{0}", "é\0a", "i\0a\0b", "i \0a"] {
            assert_eq!(Key::from_text(text), None, "{text:?}");
        }
    }

    #[test]
    fn confusable_names_are_refused() {
        for (name, why) in [
            ("", BadName::Empty),
            (&*"x".repeat(MAX_NAME_LEN + 1), BadName::Long),
            ("a\0b", BadName::Hidden('\0')),
            ("a\u{1b}[1m", BadName::Hidden('\u{1b}')),
            ("a\u{200b}b", BadName::Hidden('\u{200b}')),
            (" ann", BadName::Blank),
        ] {
            assert_eq!(Key::new(Kind::Identity, name).unwrap_err(), why, "{name:?}");
        }
    }
}
