//! The bans that the cluster has before an import. A new ban replaces an earlier one, but an import must shorten none.

use std::collections::HashMap;
use std::net::IpAddr;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{Ban, BanOrder, ListQuestion};

use crate::api::Api;
use crate::failure::Failure;

/// The end of each ban by its tenant, kind and subject. 0 means never.
#[derive(Default)]
pub(super) struct ExistingBans(HashMap<(String, String, String), u64>);

impl ExistingBans {
    pub(super) async fn read(api: &mut Api) -> Result<Self, Failure> {
        let mut existing = Self::default();
        for page in api.ask_local_pages(Question::Bans(ListQuestion::default())).await? {
            let Answer::Bans(bans) = page else { return Err(Failure::unexpected()) };
            let of_all = bans.rows.into_iter().map(|ban| (String::new(), ban));
            let of_tenants = bans.of_tenants.into_iter().filter_map(|it| Some((it.tenant, it.ban?)));
            for (tenant, Ban { kind, who, until, .. }) in of_all.chain(of_tenants) {
                existing.0.insert((tenant, kind, who), until);
            }
        }
        Ok(existing)
    }

    /// Whether the subject of this order is banned for at least as long already.
    pub(super) fn outlast(&self, order: &BanOrder) -> bool {
        let who = if order.kind == "ip" { as_listed(&order.who) } else { order.who.clone() };
        let until = self.0.get(&(order.tenant.clone(), order.kind.clone(), who));
        until.is_some_and(|until| *until == 0 || order.until != 0 && *until >= order.until)
    }
}

/// The broker lists a single address without a length, and never as IPv4 in IPv6.
fn as_listed(network: &str) -> String {
    let full_length = if network.contains(':') { "/128" } else { "/32" };
    let address = network.strip_suffix(full_length).unwrap_or(network).parse::<IpAddr>();
    address.map_or_else(|_| network.to_owned(), |address| address.to_canonical().to_string())
}
