//! `trace start`, which also accepts the arguments of `emqx_ctl`.

use clap::Args;
use proto::admin::trace_order::What;

use super::list;
use super::request::{Limits, canonical_kind, query_traces};
use crate::api::Api;
use crate::args::duration;
use crate::command::tenants::hints::print_id_hint;
use crate::failure::Failure;
use crate::session::CommandContext;
use files::words::shell_quote;

/// Other subjects are refused by the broker.
const KINDS: [&str; 4] = ["client", "user", "topic", "address"];
/// The kind with which `emqx_ctl` traces a rule. brokerd does not support it.
const EMQX_RULE_KIND: &str = "ruleid";

/// A trace in the background.
#[derive(Debug, Args)]
pub(crate) struct Start {
    /// Kind of trace: client, user, topic or address
    kind: String,
    /// Client id, user name, topic filter or address
    value: String,
    /// What `emqx_ctl` has here: a file for `trace`, and the value, seconds and format for `traces`
    #[arg(hide = true, num_args = 1..=3)]
    more: Vec<String>,
    /// Name of the trace [default: KIND:VALUE]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    #[command(flatten)]
    bounds: Limits,
}

impl Start {
    pub(super) async fn run(self, session: &mut CommandContext<'_>, api: &mut Api) -> Result<(), Failure> {
        let Self { kind: of, value, name, bounds, .. } = self.normalized()?;
        let mut order = bounds.order(What::Start, canonical_kind(&of), &value);
        order.name = name.unwrap_or(order.name);
        let name = order.name.clone();
        let (rows, gathered) = query_traces(api, order).await?;
        if !rows.is_empty() {
            list::print(session, rows)?;
            writeln!(session.err, "read it with: brokerctl trace show {}", shell_quote(&name))?;
        }
        if canonical_kind(&of) == "client" {
            print_id_hint(session, &value).await?;
        }
        gathered.print_down_nodes(session.err)?;
        gathered.ensure_accepted()
    }

    /// Translates `traces start NAME KIND VALUE [SECONDS] [text|json]`.
    fn normalized(mut self) -> Result<Self, Failure> {
        let is_kind = |word: &str| KINDS.contains(&canonical_kind(word));
        if self.kind == EMQX_RULE_KIND || self.value == EMQX_RULE_KIND && !is_kind(&self.kind) {
            let why = "a trace cannot select a rule: use client, user, topic or address, which show their rules";
            return Err(Failure::Usage(why.into()));
        }
        let more = std::mem::take(&mut self.more);
        let Some((first, rest)) = more.split_first() else { return Ok(self) };
        if !is_kind(&self.kind) && !is_kind(&self.value) {
            let kinds = "use client, user, topic or address";
            return Err(Failure::Usage(format!("`{}` is not a kind of trace: {kinds}", self.value)));
        }
        if is_kind(&self.kind) {
            let name = shell_quote(&format!("{}:{}", canonical_kind(&self.kind), self.value));
            return Err(Failure::Usage(format!(
                "the nodes keep the lines, but write no files: leave out `{first}`, then run `brokerctl trace show \
                 {name} --to {first}`"
            )));
        }
        if self.name.is_some() {
            return Err(Failure::Usage(format!("the trace has two names: leave out `{}` or --name", self.kind)));
        }
        if let Some(seconds) = rest.first() {
            let wrong = |why| Failure::Usage(format!("`{seconds}` is not a duration: {why}"));
            self.bounds.lasts = duration(seconds).map_err(wrong)?;
        }
        if rest.get(1).is_some_and(|format| format != "text") {
            let next = "leave it out, and run `brokerctl -o json trace show NAME`";
            return Err(Failure::Usage(format!("the format belongs to `trace show`: {next}")));
        }
        Ok(Self { name: Some(self.kind), kind: self.value, value: first.clone(), ..self })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use clap::Parser;

    use super::*;
    use crate::command::{Args, Command};

    fn start(line: &str) -> Result<Start, Failure> {
        match Args::try_parse_from(line.split(' ')).unwrap().command {
            Command::Trace(super::super::Trace::Start(start)) => start.normalized(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn emqx_argument_order_is_accepted() {
        for line in [
            "brokerctl trace start client p7 --name slow --for 90s",
            "brokerctl traces start slow client p7 90",
            "brokerctl traces start slow client p7 90 text",
        ] {
            let Start { kind, value, name, bounds, .. } = start(line).unwrap();
            assert_eq!((&*kind, &*value, name.as_deref()), ("client", "p7", Some("slow")), "{line}");
            assert_eq!(bounds.lasts.as_secs(), 90, "{line}");
        }
    }

    #[test]
    fn unsupported_arguments_are_refused() {
        for (line, why) in [
            ("brokerctl trace start client p7 p7.log", "leave out `p7.log`"),
            ("brokerctl traces start slow pump p7", "`pump` is not a kind"),
            ("brokerctl trace start ruleid r1 r1.log", "cannot select a rule"),
            ("brokerctl traces start slow ruleid r1", "cannot select a rule"),
            ("brokerctl traces start slow client p7 soon", "`soon` is not a duration"),
            ("brokerctl traces start slow client p7 90 json", "belongs to `trace show`"),
            ("brokerctl traces start slow client p7 --name other", "has two names"),
        ] {
            let refused = start(line).unwrap_err().to_string();
            assert!(refused.contains(why), "{refused}");
        }
    }
}
