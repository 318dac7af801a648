//! Reads the replicated table of users, groups and rules from the connected node.

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{Identities, Identity, IdentityQuestion};

use crate::api::Api;
use crate::failure::Failure;

/// Asks for the first page of one kind of rows.
pub(super) fn first_page_query(kind: &str, tenant: &str) -> IdentityQuestion {
    IdentityQuestion { kind: kind.into(), tenant: tenant.into(), ..IdentityQuestion::default() }
}

pub(super) async fn page(api: &mut Api, question: IdentityQuestion) -> Result<Identities, Failure> {
    match api.ask_local(Question::Identities(question)).await? {
        Answer::Identities(page) => Ok(page),
        _ => Err(Failure::unexpected()),
    }
}

pub(super) async fn find(api: &mut Api, kind: &str, tenant: &str, name: &str) -> Result<Option<Identity>, Failure> {
    Ok(page(api, IdentityQuestion { name: name.into(), ..first_page_query(kind, tenant) })
        .await?
        .rows
        .into_iter()
        .next())
}

/// The rows of all pages.
pub(super) async fn all(api: &mut Api, kind: &str, tenant: &str) -> Result<Vec<Identity>, Failure> {
    let (mut rows, mut after) = (Vec::new(), String::new());
    loop {
        let page = page(api, IdentityQuestion { after, ..first_page_query(kind, tenant) }).await?;
        rows.extend(page.rows);
        if page.next.is_empty() {
            return Ok(rows);
        }
        after = page.next;
    }
}
