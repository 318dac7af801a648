//! Tells users of other commands what tenants hide from them. A hint that cannot be fetched is left out.

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::query_tenant_page::Selection;
use proto::admin::{Nothing, QueryTenant, QueryTenantPage, Setting};

use crate::api::Api;
use crate::failure::Failure;
use crate::session::CommandContext;
use files::words::printable;

/// Names a tenant that has rows of a list that was shown without `--tenant`. `count` reads their number.
pub(crate) async fn print_hidden(
    session: &mut CommandContext<'_>,
    api: &mut Api,
    noun: &str,
    count: fn(&QueryTenant) -> u64,
) -> Result<(), Failure> {
    let mut asked = QueryTenantPage::default();
    asked.set_selection(Selection::WithUsers);
    let tenants = super::query::page(api, asked).await.unwrap_or_default().rows;
    if let Some(tenant) = tenants.iter().find(|tenant| count(tenant) > 0) {
        let name = printable(&tenant.name);
        writeln!(session.err, "{noun} of tenants are not shown: add --tenant, as in `--tenant {name}`")?;
    }
    Ok(())
}

/// Adds the form of tenants' client ids to the error for a client that was not found.
pub(crate) async fn explain_missing_client(
    session: &CommandContext<'_>,
    client_id: Option<String>,
    result: Result<(), Failure>,
) -> Result<(), Failure> {
    match (result, client_id) {
        (Err(Failure::NotFound(why)), Some(id)) if !id.starts_with('@') && has_separate_ids(session).await => {
            Err(Failure::NotFound(format!("{why}. The client of a tenant has the id `@TENANT:{id}`")))
        }
        (result, _) => result,
    }
}

/// Says how to write a tenant's client, if `client_id` may be meant as one.
pub(crate) async fn print_id_hint(session: &mut CommandContext<'_>, client_id: &str) -> Result<(), Failure> {
    if !client_id.starts_with('@') && has_separate_ids(session).await {
        writeln!(session.err, "The client of a tenant has the id `@TENANT:{}`.", printable(client_id))?;
    }
    Ok(())
}

/// Refuses a name that no listener could give to a client, and warns of one that differs from a tenant only in its case.
pub(crate) async fn check_tenant_name(session: &mut CommandContext<'_>, name: &str) -> Result<(), Failure> {
    if name.is_empty() {
        return Ok(());
    }
    if name.len() > 64 || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._@-".contains(&byte)) {
        let why = "no client could log in to it: use 1 to 64 characters of A-Z a-z 0-9 . _ @ -";
        return Err(Failure::Usage(format!("the tenant `{name}` is invalid, because {why}")));
    }
    let mut api = Api::connect(&session.global).await?;
    let mut asked = QueryTenantPage::default();
    asked.set_selection(Selection::WithUsers);
    let tenants = super::query::page(&mut api, asked).await.unwrap_or_default().rows;
    let similar = tenants.iter().find(|tenant| tenant.name.eq_ignore_ascii_case(name));
    if let Some(similar) = similar.filter(|_| tenants.iter().all(|tenant| tenant.name != name)) {
        writeln!(session.err, "`{name}` is another tenant than `{}`: capital letters matter", similar.name)?;
    }
    Ok(())
}

async fn has_separate_ids(session: &CommandContext<'_>) -> bool {
    let Ok(mut api) = Api::connect(&session.global).await else { return false };
    let is_on = |it: &Setting| it.key == "tenants.separate_client_ids" && it.value == "true";
    let answer = api.ask_local(Question::Settings(Nothing {})).await;
    matches!(answer, Ok(Answer::Settings(settings)) if settings.rows.iter().any(is_on))
}
