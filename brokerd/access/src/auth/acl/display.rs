//! Formats a rule as a line of the ACL file.

use std::fmt;

use super::{ClientSelector, Rule};

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.allows { "allow " } else { "deny " })?;
        match &self.selector {
            ClientSelector::All => f.write_str("all")?,
            ClientSelector::Client(id) => write!(f, "client {}", QuotedIfNeeded(id))?,
            ClientSelector::ClientContaining(set) => write!(f, "client-containing {}", QuotedIfNeeded(set))?,
            ClientSelector::UserContaining(set) => write!(f, "user-containing {}", QuotedIfNeeded(set))?,
            ClientSelector::ClientMatching(regex) => {
                write!(f, "client-matching {}", super::words::quoted(regex.as_str()))?
            }
            ClientSelector::UserMatching(regex) => write!(f, "user-matching {}", super::words::quoted(regex.as_str()))?,
            ClientSelector::Attribute(pair) => {
                write!(f, "attribute {}", QuotedIfNeeded(&format!("{}={}", pair.0, pair.1)))?
            }
            ClientSelector::Tenant(name) => write!(f, "tenant {}", QuotedIfNeeded(name))?,
            ClientSelector::Ip(network) => write!(f, "ip {network}")?,
            ClientSelector::User(name) => write!(f, "user {}", QuotedIfNeeded(name))?,
        }
        write!(f, " {}", self.action.keyword())?;
        self.patterns.iter().try_for_each(|pattern| write!(f, " {}", QuotedIfNeeded(&pattern.to_string())))
    }
}

/// Adds quotes if the parser would otherwise read the word differently.
struct QuotedIfNeeded<'a>(&'a str);

impl fmt::Display for QuotedIfNeeded<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.0.is_empty() && !self.0.contains(|c: char| c.is_whitespace() || matches!(c, '"' | '\\')) {
            return f.write_str(self.0);
        }
        f.write_str(&super::words::quoted(self.0))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::super::Acl;

    #[test]
    fn rule_text_round_trips() {
        for line in [
            "allow all publish sensors/%u/#",
            "deny client pump-7 all +/x #",
            "allow ip 10.0.0.0/8 subscribe a/b c/%c/+",
            "deny all subscribe-exactly #",
            "allow tenant acme all ${tenant}/%u/${client_attrs.site}/#",
            "allow attribute role=a=b publish x",
            "deny client-containing +# subscribe-shared #",
            "deny user-containing / all #",
            r#"allow client-matching "^pump-.*" publish a"#,
            r#"deny user-matching "^a\\." all #"#,
            r#"deny user "ann \"b\" \\c" publish "two words""#,
        ] {
            let text = |line: &str| Acl::parse(line).unwrap().rules[0].to_string();
            assert_eq!(text(line), line);
            assert_eq!(text(&text(line)), line);
        }
    }
}
