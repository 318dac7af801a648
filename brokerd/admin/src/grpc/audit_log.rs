//! Records changes through the management API, and their results, in the audit log. Does not alter answers.

use std::collections::BTreeSet;

use brokerd_base::audit::{Audit, Change, Page};
use brokerd_base::time::wall_millis;
use proto::admin as wire;
use proto::admin::ask_part::Part;
use proto::admin::node_answer::Answer;
use proto::admin::{AskPart, ListQuestion, NodeAnswer};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Status;

use super::access_change::{AccessChange, Outcome};
use super::answer::{ThisNode, refusal, single_page};
use super::caller::Principal;
use super::page::{INVALID_CURSOR, PageRequest, cursor_after};
use super::requests;
use super::requests::Intent;
use super::topics::NameFilter;

/// Stays in an entry that is dropped with its request.
const UNKNOWN_RESULT: &str = "the caller did not wait for the end, so the change may have been made";

/// The entry is written when this is dropped, so that a caller cannot avoid it by hanging up.
pub(super) struct PendingAuditEntry {
    audit: Audit,
    change: Change,
    started: Instant,
    /// Until its answer has come.
    access: Option<AccessChange>,
    /// Whether the object of the change existed, if the answers report it.
    is_found: Option<bool>,
    is_complete: bool,
}

impl PendingAuditEntry {
    /// `node` is the only member asked, or empty for all.
    pub(super) fn new(
        audit: Audit,
        who: &Principal,
        action: &str,
        Intent { subject, mut names, .. }: Intent,
        node: &str,
    ) -> Self {
        if names.is_empty() && !subject.is_empty() {
            names.push(subject.clone()); // a search must not need the node
        }
        let subject = match (subject.as_str(), node) {
            (_, "") => subject,
            ("", node) => node.to_owned(),
            (subject, node) => format!("{subject} on {node}"),
        };
        let change = Change {
            at: wall_millis(),
            who: who.name.clone(),
            from: who.from.clone(),
            by: "brokerctl".into(),
            action: action.into(),
            subject,
            names,
            ..Change::default()
        };
        Self { audit, change, started: Instant::now(), access: None, is_found: None, is_complete: false }
    }

    pub(super) fn describing(mut self, access: Option<AccessChange>) -> Self {
        if let Some(access) = &access {
            self.change.names.clone_from(&access.names);
            self.change.detail = access.detail();
        }
        self.access = access;
        self
    }

    /// Forwards the answers. Records the change before the last one, so that the caller then finds it in the log.
    pub(super) async fn forward_answers(
        mut self,
        mut answers: mpsc::Receiver<Result<AskPart, Status>>,
        parts: mpsc::Sender<Result<AskPart, Status>>,
    ) {
        while let Some(part) = answers.recv().await {
            let mut has_pages = false;
            match part.as_ref().map(|part| (&part.node, &part.part)) {
                Ok((node, Some(Part::Answer(answer)))) => {
                    has_pages = matches!(answer.answer, Some(Answer::Cleaned(_)));
                    self.handle_answer(node, answer.answer.as_ref());
                }
                Ok((_, Some(Part::Summary(summary)))) => {
                    summary.silent.iter().for_each(|silent| self.fail(&silent.node, &silent.reason));
                    self.is_complete = true;
                    drop(self);
                    let _ = parts.send(part).await;
                    return;
                }
                Ok((_, None)) => {}
                Err(status) => self.change.failure = status.message().to_owned(),
            }
            // Other changes are under way on all nodes already, and the log needs their result.
            if parts.send(part).await.is_err() && has_pages {
                return;
            }
        }
    }

    /// Records a change with a single answer, and its error if it failed.
    pub(super) fn record_result(mut self, error: Option<&str>) {
        self.change.failure = error.unwrap_or_default().to_owned();
        self.is_complete = true;
    }

    fn fail(&mut self, node: &str, why: &str) {
        if !why.is_empty() && self.change.failure.is_empty() {
            self.change.failure = format!("{node}: {why}");
        }
    }

    /// A change that was refused for some of its names gets a second entry for those.
    fn handle_outcome(&mut self, node: &str, Outcome { done, refused }: Outcome) {
        let Some(done) = done else {
            return self.fail(node, &refused.map(|(_, why)| why).unwrap_or_default());
        };
        if let Some((AccessChange { names, .. }, why)) = refused {
            let (subject, failure) = (requests::summarize(names.iter()), format!("{node}: {why}"));
            self.audit.note(Change { subject, names, failure, ..self.change.clone() });
            self.change.subject = requests::summarize(done.names.iter());
        }
        self.change.detail = done.detail();
        self.change.names = done.names;
    }

    fn handle_answer(&mut self, node: &str, answer: Option<&Answer>) {
        if let Some(answer) = answer
            && let Some(access) = self.access.take()
        {
            return self.handle_outcome(node, access.outcome(answer));
        }
        let (is_found, why) = match answer {
            Some(Answer::Kicked(is_found)) => (Some(*is_found), ""),
            Some(Answer::Disconnected(client)) => (Some(client.is_found), ""),
            Some(Answer::Backlog(_)) => (Some(true), "the session stays, because its messages need a confirmation"),
            Some(Answer::Ordered(ordered)) => (Some(ordered.is_found), &*ordered.why),
            Some(Answer::AuthReloaded(reloaded)) => (None, &*reloaded.error),
            Some(Answer::ConfReloaded(reloaded)) => {
                self.note_applied_keys(&reloaded.changes);
                (None, &*reloaded.error)
            }
            Some(Answer::Certificates(certificates)) => (None, &*certificates.why),
            Some(Answer::Cleaned(cleaned)) => (None, &*cleaned.error),
            Some(Answer::Drain(drain)) => (None, &*drain.error),
            Some(Answer::Secrets(secrets)) => (None, &*secrets.why),
            Some(Answer::RuleChanged(changed)) => (None, &*changed.why),
            Some(Answer::RuleTrial(trial)) => (None, &*trial.why),
            _ => (None, ""),
        };
        self.is_found = self.is_found.max(is_found);
        // The client may be on another node.
        if is_found != Some(false) {
            self.fail(node, why);
        }
    }

    /// A reload can change roles and login sources. Values are left out, because they can be secrets.
    fn note_applied_keys(&mut self, changes: &[wire::ConfChange]) {
        let applied = changes.iter().filter(|change| !change.needs_restart).map(|change| change.key.as_str());
        let keys = BTreeSet::from_iter(self.change.detail.split(", ").filter(|key| !key.is_empty()).chain(applied));
        self.change.detail = Vec::from_iter(keys).join(", ");
    }
}

impl Drop for PendingAuditEntry {
    fn drop(&mut self) {
        let mut change = std::mem::take(&mut self.change);
        if change.failure.is_empty() && !self.is_complete {
            change.failure = UNKNOWN_RESULT.into();
        } else if change.failure.is_empty() && self.is_found == Some(false) {
            change.failure = "not found".into();
        }
        change.took_ms = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.audit.note(change);
    }
}

impl ThisNode {
    /// The changes made through this node. If names are searched, there is one row for each match.
    pub(super) async fn audit_page(&self, list: &ListQuestion, is_wanted: Option<&NameFilter>) -> NodeAnswer {
        let Some(wanted) = PageRequest::parse(list) else { return refusal(INVALID_CURSOR) };
        let Some(audit) = self.audit.clone() else { return refusal("this node has no audit log") };
        let has_names = is_wanted.is_some();
        let read = brokerd_base::blocking(move || {
            let after = wanted.cursor.after.as_deref();
            if has_names { audit.page_with_names(after, wanted.rows) } else { audit.page(after, wanted.rows) }
        });
        let Page { rows, next } = match read.await {
            Ok(Ok(page)) => page,
            Ok(Err(error)) => return refusal(&format!("cannot read its audit log: {error}")),
            Err(error) => return refusal(&error.to_string()),
        };
        let rows = match is_wanted {
            Some(is_wanted) => rows.into_iter().flat_map(|change| matching_rows(change, is_wanted)).collect(),
            None => rows.into_iter().map(row).collect(),
        };
        NodeAnswer { next: cursor_after(next), ..single_page(Answer::Audit(wire::AuditRows { rows })) }
    }
}

fn matching_rows(mut change: Change, is_wanted: &NameFilter) -> Vec<wire::AuditRow> {
    let names = std::mem::take(&mut change.names);
    if !change.is_bulk {
        if is_wanted(&change.subject) {
            return vec![row(change)];
        }
        if change.detail.is_empty() {
            change.detail.clone_from(&change.subject);
        }
    }
    let row = row(change);
    let named = |subject| wire::AuditRow { subject, ..row.clone() };
    names.into_iter().filter(|name| is_wanted(name)).map(named).collect()
}

fn row(change: Change) -> wire::AuditRow {
    let Change { at, who, from, by, action, subject, detail, failure, status, took_ms, names: _, is_bulk: _ } = change;
    wire::AuditRow { at, who, from, by, action, subject, failure, status, took_ms, detail }
}
