//! What an import does with each ban of an archive. A new ban replaces an earlier one, but an import must shorten none.

use std::collections::HashMap;
use std::net::IpAddr;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{Ban, BanOrder, ListQuestion};

use super::problems::Problems;
use crate::api::Api;
use crate::failure::Failure;
use crate::time::rfc3339;
use migrate::archive::{self, import::Records};

/// The broker's limits, in bytes.
const MAX_NAME: usize = 1024;
const MAX_REASON: usize = 256;

pub(super) struct BanPlan {
    /// The tenant of the import.
    tenant: String,
    /// The end of each of the cluster's bans by its tenant, kind and subject. 0 means never.
    existing: HashMap<(String, String, String), u64>,
}

pub(super) enum BanStep {
    Store(BanOrder),
    Exists,
    /// With the reason and the remedy.
    Impossible(String),
}

impl BanPlan {
    pub(super) async fn read(api: &mut Api, tenant: &str) -> Result<Self, Failure> {
        let mut existing = HashMap::new();
        for page in api.ask_local_pages(Question::Bans(ListQuestion::default())).await? {
            let Answer::Bans(bans) = page else { return Err(Failure::unexpected()) };
            let of_all = bans.rows.into_iter().map(|ban| (String::new(), ban));
            let of_tenants = bans.of_tenants.into_iter().filter_map(|it| Some((it.tenant, it.ban?)));
            for (tenant, Ban { kind, who, until, .. }) in of_all.chain(of_tenants) {
                existing.insert((tenant, kind, who), until);
            }
        }
        Ok(Self { tenant: tenant.to_owned(), existing })
    }

    pub(super) fn step(&self, archive::Ban { subject, reason, until }: archive::Ban) -> BanStep {
        let Some((kind, who)) = subject else {
            return BanStep::Impossible("brokerd has no bans of this kind, such as by a regular expression".into());
        };
        if !is_valid_name(&who) {
            let limits = format!("1 to {MAX_NAME} bytes, without invisible characters, or spaces at its ends");
            return BanStep::Impossible(format!("the name in a ban must have {limits}"));
        }
        let mut reason: String = reason.replace(|c: char| c.is_control() || files::is_hidden(c), " ");
        reason.truncate(reason.floor_char_boundary(MAX_REASON));
        let tenant = if kind == "ip" { String::new() } else { self.tenant.clone() };
        let order = BanOrder { kind: kind.into(), who, until, reason, tenant, is_sure: true, ..BanOrder::default() };
        if self.is_outlasted(&order) {
            BanStep::Exists
        } else if order.tenant == self.tenant {
            BanStep::Store(order)
        } else {
            let end = if until == 0 { String::new() } else { format!(" --until {}", rfc3339(until)) };
            let remedy = format!("To ban it for all, run `brokerctl banned add ip {}{end}`", order.who);
            BanStep::Impossible(format!("an address cannot be banned for one tenant. {remedy}"))
        }
    }

    pub(super) async fn impossible(&self, mut bans: Records<archive::Ban>) -> Result<Problems, Failure> {
        let mut impossible = Problems::default();
        while let Some((place, ban)) = bans.next().await? {
            if let BanStep::Impossible(why) = self.step(ban) {
                impossible.add(format!("{place}: {why}"));
            }
        }
        Ok(impossible)
    }

    /// Whether the subject of this order is banned for at least as long already.
    fn is_outlasted(&self, order: &BanOrder) -> bool {
        let who = if order.kind == "ip" { as_listed(&order.who) } else { order.who.clone() };
        let until = self.existing.get(&(order.tenant.clone(), order.kind.clone(), who));
        until.is_some_and(|until| *until == 0 || order.until != 0 && *until >= order.until)
    }
}

/// The broker has no dry run for bans, and an import must know of a refusal before its first change.
fn is_valid_name(name: &str) -> bool {
    let is_invisible = |c: char| c.is_control() || files::is_hidden(c);
    (1..=MAX_NAME).contains(&name.len()) && name.trim() == name && !name.contains(is_invisible)
}

/// The broker lists a single address without a length, and never as IPv4 in IPv6.
fn as_listed(network: &str) -> String {
    let full_length = if network.contains(':') { "/128" } else { "/32" };
    let address = network.strip_suffix(full_length).unwrap_or(network).parse::<IpAddr>();
    address.map_or_else(|_| network.to_owned(), |address| address.to_canonical().to_string())
}
