//! Commands that ban clients, temporarily or permanently. Only validates and converts them.

use std::net::IpAddr;

use brokerd_access::identities::{Banned, Identities, Key, Refusal, Row, bans};
use brokerd_config::printable;
use proto::admin as wire;
use proto::admin::node_answer::Answer;
use proto::admin::{BanOrder, ListQuestion, NodeAnswer};
use proto::lists::Rows;

use super::answer::{refusal, single_page};
use super::identities::{MAX_ROWS, NO_USER_DB, node_results};
use super::page::INVALID_CURSOR;

/// Limit for a reason in bytes, because it must fit a line of a table.
const MAX_REASON: usize = 256;

pub(super) async fn handle_command(table: Option<&Identities>, order: BanOrder) -> NodeAnswer {
    execute(table, order).await.unwrap_or_else(|why| refusal(&why))
}

async fn execute(table: Option<&Identities>, order: BanOrder) -> Result<NodeAnswer, String> {
    let table = table.ok_or(NO_USER_DB)?;
    let key = parse_ban(&order)?.key_of(&order.tenant).map_err(|why| format!("`{}`: {why}", printable(&order.who)))?;
    let now = table.now();
    let until = match (order.until, order.for_ms) {
        (0, 0) => 0,
        (0, millis) => now.saturating_add(millis.saturating_mul(1000)),
        (until, _) if until.saturating_mul(1000) <= now => {
            return Err("the ban would have ended already: `until` is in the past".into());
        }
        (until, _) => until.saturating_mul(1000),
    };
    let name = key.name.to_string();
    let changed = table.change(&key, |row, stamp| match order.is_lifted {
        true => bans::lift(row, stamp),
        false => bans::ban(row, stamp, until, order.reason.clone()),
    });
    let (row, nodes) = match changed.await {
        Ok(((), nodes)) => {
            let BanOrder { tenant, is_lifted: lifted, reason, .. } = &order;
            tracing::info!(ban = name, tenant, lifted, reason, "an operator changed the bans");
            (wire::IdentityChanged { name, ..Default::default() }, nodes)
        }
        Err(why) => {
            let (is_unknown, why) = match why {
                Refusal::Unknown => (true, "is not banned".to_owned()),
                why => (false, why.to_string()),
            };
            (wire::IdentityChanged { name, why, is_unknown, ..Default::default() }, Vec::new())
        }
    };
    Ok(single_page(Answer::IdentitiesChanged(wire::IdentitiesChanged { rows: vec![row], nodes: node_results(nodes) })))
}

fn parse_ban(order: &BanOrder) -> Result<Banned, String> {
    let banned = Banned::parse(&order.kind, &order.who);
    let banned = banned.map_err(|why| format!("`{} {}`: {why}", printable(&order.kind), printable(&order.who)))?;
    if matches!(banned, Banned::Ip(_)) && !order.tenant.is_empty() {
        return Err(format!("`{banned}`: bans of addresses apply to all tenants: omit the tenant"));
    }
    if order.reason.len() > MAX_REASON {
        return Err(format!("the reason has {} bytes; at most {MAX_REASON} are allowed", order.reason.len()));
    }
    if let Some(hidden) = order.reason.chars().find(|c| c.is_control() || files::is_hidden(*c)) {
        return Err(format!("the reason contains the invisible character U+{:04X}", u32::from(hidden)));
    }
    if let (Banned::Ip(network), false, false) = (&banned, order.is_sure, order.is_lifted) {
        let own = order.own.iter().filter_map(|own| own.parse::<IpAddr>().ok());
        let loopback = ["127.0.0.1", "::1"].into_iter().filter_map(|own| own.parse().ok());
        if let Some(own) = own.chain(loopback).find(|own| network.contains(*own)) {
            let whose =
                if own.is_loopback() { "the address of programs on the nodes themselves" } else { "your own address" };
            return Err(format!("`{network}` includes {own}, {whose}: use --yes to ban it anyway"));
        }
    }
    Ok(banned)
}

pub(super) fn list(table: Option<&Identities>, list: &ListQuestion) -> NodeAnswer {
    let Some(table) = table else { return refusal(NO_USER_DB) };
    let Ok(after) = std::str::from_utf8(&list.cursor) else { return refusal(INVALID_CURSOR) };
    let limit = if list.limit == 0 { MAX_ROWS } else { (list.limit as usize).min(MAX_ROWS) };
    let (now, (rows, next)) = (table.now(), table.bans_behind(after, limit));
    let view = |(key, row): (Key, Row)| {
        let ban = to_wire(&Banned::of_name(&key.name)?, row, now)?;
        Some(wire::BanOfTenant { tenant: key.tenant.into(), ban: Some(ban) })
    };
    let rows = rows.into_iter().filter_map(view).collect();
    NodeAnswer { next: next.unwrap_or_default().into_bytes(), ..single_page(Rows::answer(rows)) }
}

/// The ban that an order would replace or lift.
pub(super) fn find(table: &Identities, order: &BanOrder) -> Option<wire::Ban> {
    let key = Banned::parse(&order.kind, &order.who).ok()?.key_of(&order.tenant).ok()?;
    to_wire(&Banned::of_name(&key.name)?, table.get(&key)?, table.now())
}

fn to_wire(banned: &Banned, row: Row, now: u64) -> Option<wire::Ban> {
    let until = bans::until(&row).filter(|until| *until > now)?;
    Some(wire::Ban {
        kind: banned.kind().into(),
        who: banned.who(),
        reason: row.about.unwrap_or_default().reason,
        at: row.edited.unwrap_or_default().hlc / 1000,
        until: if until == u64::MAX { 0 } else { until / 1000 },
    })
}
