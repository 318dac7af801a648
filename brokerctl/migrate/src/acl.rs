//! Reads mosquitto's `acl_file`.

use super::report::Location;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Deny,
    Read,
    ReadWrite,
    Write,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rule {
    pub(super) place: Location,
    pub(super) access: Access,
    pub(super) topic: String,
    pub(super) is_pattern: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Acl {
    /// Rules for clients without a user name.
    pub(super) anonymous: Vec<Rule>,
    pub(super) users: Vec<(String, Vec<Rule>)>,
    /// Rules for all clients, which apply after the others.
    pub(super) patterns: Vec<Rule>,
}

impl Acl {
    /// mosquitto refuses a file with an invalid line, so this returns the line and the reason.
    pub(super) fn parse(text: &str, file: &str) -> Result<Self, (Location, &'static str)> {
        let mut acl = Self::default();
        let mut user = None;
        for (line, text) in files::lines(text) {
            let place = Location { file: file.to_owned(), line };
            let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
            let rest = rest.trim();
            match word {
                "user" if rest.is_empty() => return Err((place, "the user name is missing")),
                "user" if files::hidden(rest).is_some() => {
                    return Err((place, "the user name has an invisible character"));
                }
                "user" => {
                    let known = acl.users.iter().position(|(name, _)| name == rest);
                    user = Some(known.unwrap_or_else(|| {
                        acl.users.push((rest.to_owned(), Vec::new()));
                        acl.users.len() - 1
                    }));
                }
                "topic" | "pattern" => {
                    let is_pattern = word == "pattern";
                    let (access, topic) = parse_access(rest).map_err(|why| (place.clone(), why))?;
                    let rule = Rule { place, access, topic: topic.to_owned(), is_pattern };
                    match user.and_then(|user: usize| acl.users.get_mut(user)) {
                        _ if is_pattern => acl.patterns.push(rule),
                        Some((_, rules)) => rules.push(rule),
                        None => acl.anonymous.push(rule),
                    }
                }
                _ => return Err((place, "the line begins with neither user, topic nor pattern")),
            }
        }
        Ok(acl)
    }
}

fn parse_access(text: &str) -> Result<(Access, &str), &'static str> {
    let (access, topic) = match text.split_once(char::is_whitespace) {
        None => (Access::ReadWrite, text),
        Some((word, topic)) => {
            let access = match word {
                "deny" => Access::Deny,
                "read" => Access::Read,
                "readwrite" => Access::ReadWrite,
                "write" => Access::Write,
                _ => return Err("the access is none of read, write, readwrite and deny"),
            };
            (access, topic.trim_start())
        }
    };
    if mqtt::topic::valid_filter(topic) { Ok((access, topic)) } else { Err("the topic is not a valid filter") }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn rules_belong_to_the_user_above_them() {
        let text = "topic read $SYS/#\nuser ann b\ntopic a b/#x\n";
        assert_eq!(Acl::parse(text, "acl").unwrap_err().0.line, 3);
        let text = "topic news\nuser ann b\ntopic write a b/#\npattern deny %c\nuser bob\nuser ann b\ntopic deny a b/c";
        let acl = Acl::parse(text, "acl").unwrap();
        let topics = |rules: &[Rule]| rules.iter().map(|it| (it.access, it.topic.clone())).collect::<Vec<_>>();
        assert_eq!(topics(&acl.anonymous), [(Access::ReadWrite, "news".into())]);
        assert_eq!(topics(&acl.patterns), [(Access::Deny, "%c".into())]);
        let [(ann, of_ann), (_, of_bob)] = &acl.users[..] else { panic!("{acl:?}") };
        assert_eq!((&**ann, of_bob.len()), ("ann b", 0));
        assert_eq!(topics(of_ann), [(Access::Write, "a b/#".into()), (Access::Deny, "a b/c".into())]);
    }
}
