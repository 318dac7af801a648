//! The active bans, ready for a check at each connection. A check is one look-up for a name, and for an address one per
//! prefix length in use.

use std::collections::BTreeMap;
use std::net::IpAddr;

use brokerd_config::Network;
use hashbrown::HashMap;
use proto::identities::{About, Row, Stamp};

use super::banned::Banned;
use super::{Identities, Key, Kind, Refusal, VERSION, row_exists};

/// How long an expired ban is kept, in microseconds. A node that was down for less time does not bring the ban back.
const RETENTION_MICROS: u64 = 30 * 24 * 3600 * 1_000_000;
/// All bans have the same creation stamp, so that the later of two writes wins.
pub(super) const CREATION_STAMP: Stamp = Stamp { hlc: 1, node: 0 };

/// Creates a ban, or changes its end and reason. `until` is in microseconds since 1970; 0 is forever.
///
/// # Errors
/// A later version wrote the row.
pub fn ban(row: &mut Row, stamp: Stamp, until: u64, reason: String) -> Result<(), Refusal> {
    if row.version > VERSION {
        return Err(Refusal::Later);
    }
    let about = Some(About { until, reason, ..About::default() });
    *row = Row { version: VERSION, made: Some(CREATION_STAMP), edited: Some(stamp), about, ..Row::default() };
    Ok(())
}

/// Ends a ban. Fails if there is none, or if it is over.
pub fn lift(row: &mut Row, stamp: Stamp) -> Result<(), Refusal> {
    if until(row).is_none_or(|until| until <= stamp.hlc) {
        return Err(Refusal::Unknown);
    }
    ban(row, stamp, stamp.hlc, String::new())
}

#[must_use]
pub fn until(row: &Row) -> Option<u64> {
    let about = row.about.as_ref().filter(|_| row_exists(row))?;
    Some(if about.until == 0 { u64::MAX } else { about.until })
}

/// When a row can be deleted; `None` if it is not a ban.
pub(super) fn purge_at(key: &str, row: &Row) -> Option<u64> {
    until(row).filter(|_| key.starts_with(Kind::Ban.letter())).map(|until| until.saturating_add(RETENTION_MICROS))
}

/// The next deadline of a ban: its expiry, then the time at which it can be deleted.
pub(super) fn next_deadline(key: &str, row: &Row, now: u64) -> Option<u64> {
    let forgotten_at = purge_at(key, row)?;
    until(row).filter(|until| *until > now).or(Some(forgotten_at))
}

/// The tenant and the target of a ban. An empty tenant stands for all.
type BanKey = (Box<str>, Banned);

fn parse_ban_key(key: &str) -> Option<BanKey> {
    let (tenant, name) = key.strip_prefix(Kind::Ban.letter())?.split_once('\0')?;
    // Addresses are checked before the tenant of the listener is known, so their bans apply to all.
    let banned = Banned::of_name(name).filter(|banned| tenant.is_empty() || !matches!(banned, Banned::Ip(_)))?;
    Some((tenant.into(), banned))
}

#[derive(Debug, Default)]
pub(super) struct Bans {
    until: HashMap<BanKey, u64>,
    /// The number of banned networks per prefix length.
    prefix_lengths: BTreeMap<(bool, u8), usize>,
}

impl Bans {
    /// Updates the ban of a row; `None` is a deleted row. Returns whether the ban is active.
    pub(super) fn update(&mut self, key: &str, row: Option<&Row>, now: u64) -> bool {
        let Some(banned) = parse_ban_key(key) else { return false };
        let length = if let Banned::Ip(network) = &banned.1 { Some(network.length()) } else { None };
        let until = row.and_then(until).filter(|until| *until > now);
        let former = match until {
            Some(until) => self.until.insert(banned, until),
            None => self.until.remove(&banned),
        };
        if let Some(length) = length {
            let count = self.prefix_lengths.entry(length).or_default();
            *count = (*count + usize::from(until.is_some())).saturating_sub(former.is_some().into());
            self.prefix_lengths.retain(|_, count| *count > 0);
        }
        until.is_some()
    }

    fn is_active(&self, tenant: &str, banned: &Banned, now: u64) -> bool {
        self.until.get(&(tenant.into(), banned.clone())).is_some_and(|until| *until > now)
    }

    fn find_by_address(&self, address: IpAddr, now: u64) -> Option<Banned> {
        let is_v4 = address.to_canonical().is_ipv4();
        let lengths = self.prefix_lengths.keys().filter(|(of_v4, _)| *of_v4 == is_v4);
        let mut networks = lengths.map(|(_, bits)| Banned::Ip(Network::around(address, *bits)));
        networks.find(|network| self.is_active("", network, now))
    }

    fn find_by_names(&self, tenant: &str, client_id: &str, user: Option<&str>, now: u64) -> Option<Banned> {
        let named = [Some(Banned::Client(client_id.into())), user.map(|user| Banned::User(user.into()))];
        named.into_iter().flatten().find(|banned| self.is_active(tenant, banned, now))
    }
}

impl Identities {
    #[must_use]
    pub fn ban_of_address(&self, address: IpAddr) -> Option<Banned> {
        let bans = &self.0.table.read().bans;
        if bans.until.is_empty() { None } else { bans.find_by_address(address, self.now()) }
    }

    /// A ban that applies to all tenants.
    #[must_use]
    pub(crate) fn ban_of_names(&self, client_id: &str, user: Option<&str>) -> Option<Banned> {
        self.ban_of_tenant("", client_id, user)
    }

    /// A ban that applies only within this tenant.
    #[must_use]
    pub fn ban_of_tenant(&self, tenant: &str, client_id: &str, user: Option<&str>) -> Option<Banned> {
        let bans = &self.0.table.read().bans;
        if bans.until.is_empty() { None } else { bans.find_by_names(tenant, client_id, user, self.now()) }
    }

    /// A page of bans, and other rows of their kind, of all tenants. [`Self::page`] returns those of one tenant.
    #[must_use]
    pub fn bans_behind(&self, after: &str, limit: usize) -> (Vec<(Key, Row)>, Option<String>) {
        self.page_by_prefix(&Kind::Ban.letter().to_string(), after, limit)
    }

    #[must_use]
    pub fn bans(&self) -> usize {
        self.0.table.read().bans.until.len()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const HOUR: u64 = 3_600_000_000;

    fn row(until: u64) -> Row {
        let mut row = Row::default();
        ban(&mut row, Stamp { hlc: 5, node: 1 }, until, "scan".into()).unwrap();
        row
    }

    #[test]
    fn address_matches_banned_networks() {
        let (mut bans, at) = (Bans::default(), |text: &str| text.parse::<IpAddr>().unwrap());
        for (name, until) in [("203.0.113.0/24", HOUR), ("203.0.0.0/16", 2 * HOUR), ("2001:db8::/48", 0)] {
            assert!(bans.update(&format!("b\0ip {name}"), Some(&row(until)), 6));
        }
        let found = |bans: &Bans, address, now| bans.find_by_address(at(address), now).map(|banned| banned.who());
        assert!(found(&bans, "203.0.113.9", HOUR - 1).is_some());
        assert_eq!(found(&bans, "::ffff:203.0.113.9", HOUR).as_deref(), Some("203.0.0.0/16"));
        assert_eq!(found(&bans, "203.0.113.9", 2 * HOUR), None);
        assert_eq!(found(&bans, "203.1.113.9", 6), None);
        assert_eq!(found(&bans, "2001:db8:0:1::1", u64::MAX - 1).as_deref(), Some("2001:db8::/48"));
        for name in ["203.0.113.0/24", "203.0.0.0/16", "2001:db8::/48", "10.0.0.0/8"] {
            assert!(!bans.update(&format!("b\0ip {name}"), None, 6));
        }
        assert!(bans.until.is_empty() && bans.prefix_lengths.is_empty(), "{bans:?}");
    }

    #[test]
    fn names_are_exact_and_a_client_id_is_no_user_name() {
        let mut bans = Bans::default();
        bans.update("b\0client pump", Some(&row(0)), 6);
        bans.update("b\0user ann", Some(&row(0)), 6);
        let found = |client: &str, user| bans.find_by_names("", client, user, 7).map(|banned| banned.to_string());
        assert_eq!(found("pump", None).as_deref(), Some("client pump"));
        assert_eq!(found("x", Some("ann")).as_deref(), Some("user ann"));
        assert_eq!(found("ann", Some("pump")), None);
        assert_eq!(found("pump-7", Some("Ann")), None);
    }

    #[test]
    fn tenant_ban_excludes_addresses() {
        let mut bans = Bans::default();
        assert!(bans.update("bacme\0user ann", Some(&row(0)), 6));
        assert!(!bans.update("bacme\0ip 203.0.113.7", Some(&row(0)), 6));
        let found = |tenant| bans.find_by_names(tenant, "c", Some("ann"), 7).is_some();
        assert_eq!((found("acme"), found("")), (true, false));
        assert_eq!(bans.find_by_address([203, 0, 113, 7].into(), 7), None);
    }

    #[test]
    fn later_ban_wins() {
        let (mut one, other) = (row(0), row(0));
        assert_eq!(until(&one), Some(u64::MAX));
        lift(&mut one, Stamp { hlc: 9, node: 1 }).unwrap();
        let joined = crate::identities::merge::merge(other, one.clone());
        assert_eq!((until(&joined), joined == one), (Some(9), true), "it was lifted, whoever heard of that last");
        assert_eq!(lift(&mut one, Stamp { hlc: 10, node: 1 }), Err(Refusal::Unknown));
        assert_eq!(purge_at("b\0user ann", &one), Some(9 + RETENTION_MICROS));
        assert_eq!(purge_at("i\0ann", &one), None);
    }

    #[test]
    fn expired_ban_is_forgotten() {
        use prost::Message;
        let (mut table, key) = (crate::identities::table::Table::default(), "b\0user ann");
        let ready = || crate::identities::table::PreparedRow::new(key, row(HOUR).encode_to_vec());
        assert!(table.merge_row(key, ready(), 6) && table.bans.find_by_names("", "", Some("ann"), 7).is_some());
        assert!(table.process_expiries(HOUR).is_empty() && table.bans.until.is_empty());
        assert_eq!((table.len(), table.process_expiries(HOUR + RETENTION_MICROS - 1).len()), (1, 0));
        assert_eq!((table.process_expiries(HOUR + RETENTION_MICROS), table.len()), (vec![key.to_owned()], 0));
        assert!(
            !table.merge_row(key, ready(), HOUR + RETENTION_MICROS),
            "a node that has not forgotten it yet teaches it to nobody"
        );
        assert_eq!(table.digests, brokerd_base::retain::Digests::default());
    }
}
