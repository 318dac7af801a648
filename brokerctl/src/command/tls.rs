//! `brokerctl tls`: certificates of listeners, and keys of session tickets. The broker reads its files itself.

use clap::Subcommand;
use proto::admin::Nothing;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::lists::{CERTIFICATES, TICKET_KEYS};

use crate::failure::Failure;
use crate::lists::{self, ListOptions, ListQuery};
use crate::session::CommandContext;

/// List and reload certificates, list session ticket keys
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl tls list
  brokerctl tls reload --node n1
  brokerctl tls tickets")]
pub(crate) enum Tls {
    /// List the certificates in use, with their expiry dates
    #[command(after_help = lists::help(&CERTIFICATES, "Examples:
  brokerctl tls list --sort expires
  brokerctl tls list --filter 'expires<2027-03'"))]
    List(ListOptions),
    /// Reload certificates, keys, CA certificates and revocation lists from their files
    ///
    /// Clients stay connected, unless they are revoked. If a file has an error, its former content
    /// stays in force, the other files are applied, and the command fails.
    #[command(after_help = "Examples:
  brokerctl tls reload
  brokerctl tls reload --node n1")]
    Reload,
    /// List TLS session ticket keys
    ///
    /// A client can resume its TLS session on any node that has the key for its ticket. Each node
    /// encrypts tickets with its own key, and keeps the other nodes' keys for 12 hours. The listed
    /// key names do not reveal the keys themselves.
    #[command(after_help = lists::help(&TICKET_KEYS, "Examples:
  brokerctl tls tickets --node n1
  brokerctl tls tickets --filter used=true"))]
    Tickets(ListOptions),
}

impl Tls {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let question = |_| Question::Certificates(Nothing {});
        let selection = match self {
            Self::Tickets(selection) => {
                return lists::list(session, ListQuery::all(&TICKET_KEYS, question), &selection).await;
            }
            Self::List(selection) => selection,
            Self::Reload => {
                reload(session).await?;
                ListOptions::default()
            }
        };
        lists::list(session, ListQuery::all(&CERTIFICATES, question), &selection).await
    }
}

async fn reload(session: &mut CommandContext<'_>) -> Result<(), Failure> {
    let gathered = session.ask_cluster(Question::ReloadTls(Nothing {})).await?;
    gathered.print_down_nodes(session.err)?;
    let failed = gathered.answers.iter().filter_map(|(node, answer)| match answer {
        Answer::Certificates(certificates) if certificates.why.is_empty() => None,
        Answer::Certificates(certificates) => {
            Some(format!("{node} keeps the old contents of a file: {}", certificates.why))
        }
        _ => Some(format!("{node} gave an unexpected answer")),
    });
    let failed: Vec<_> = failed.collect();
    if failed.is_empty() { gathered.ensure_complete() } else { Err(Failure::Failed(failed.join("; "))) }
}

#[cfg(test)]
mod tests {
    use proto::admin::Certificate;

    use super::*;
    use crate::lists::render;

    #[test]
    fn certificate_shows_expiry() {
        let certificate = Certificate {
            listener: "tls:default".into(),
            file: "/etc/s.pem".into(),
            expires: 951_868_800,
            trouble: "it is old".into(),
        };
        let unknown = Certificate { expires: 0, trouble: String::new(), ..certificate.clone() };
        let rows = [("n1", certificate), ("n1", unknown)];
        let expected = "\
LISTENER     NODE  EXPIRES                   FILE        TROUBLE
tls:default  n1    2000-03-01T00:00:00.000Z  /etc/s.pem  it is old
tls:default  n1    unknown                   /etc/s.pem  -
";
        assert_eq!(render(&CERTIFICATES, &rows, "table"), expected);
        let expected = r#"[
{"listener":"tls:default","node":"n1","expires":"2000-03-01T00:00:00.000Z","file":"/etc/s.pem","trouble":"it is old"},
{"listener":"tls:default","node":"n1","expires":null,"file":"/etc/s.pem","trouble":null}
]
"#;
        assert_eq!(render(&CERTIFICATES, &rows, "json"), expected);
    }
}
