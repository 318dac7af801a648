//! The configuration that the cluster stores, and `[stored]`, the local section that governs it.
//!
//! A *unit* is stored as a whole, as JSON: one section such as `bridges.NAME`, or one key. Any local key of a unit hides
//! the stored unit.

pub(crate) mod differences;
pub(crate) mod layer;
pub(crate) mod secrets;
#[cfg(test)]
mod tests;
pub(crate) mod units;
pub use differences::differing_keys;
pub use layer::{Layer, Skipped, failure, settings_of, why_skipped, with_units};
pub use secrets::{hide_templates, shown, with_old_secrets};
pub use units::{DELETION_PREFIX, TENANT_PREFIX, Unit, is_within, split_key};

use std::collections::BTreeMap;

use super::bridge_address::{self, ADDRESS_HINT, Address};
use super::notation::{NAME_HINT, is_safe_dir_name};
use super::reader::Reader;

const MAX_DESTINATIONS: usize = 256;
/// The keys of a bridge that name files. Only a destination can give them to a stored bridge.
const FILE_KEYS: [&str; 5] = ["password_file", "headers_file", "tls_ca", "tls_certificate", "tls_key"];
/// These decide who gets the secrets of a destination, so its bridges cannot set them.
const ROUTE_KEYS: [&str; 2] = ["proxy", "tls_server_name"];

/// `[stored]`
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredSection {
    writers: Vec<String>,
    ignore: Vec<String>,
    /// The addresses that each destination allows.
    destinations: BTreeMap<String, Vec<Address>>,
}

pub(super) fn read(r: &mut Reader) -> StoredSection {
    r.section("stored");
    let is_name = |text: &str| !text.is_empty() && text.trim() == text;
    let name = |text: &str| is_name(text).then(|| text.to_owned());
    let pattern = |text: &str| units::is_pattern(text).then(|| text.to_owned());
    let names = r.named_tables("stored.destinations", "destination", "address", MAX_DESTINATIONS);
    StoredSection {
        writers: r.list("stored.writers", "a list of names of administrators and API keys, or [\"*\"]", name),
        ignore: r.list("stored.ignore", "a list of stored sections and keys, or [\"*\"]", pattern),
        destinations: names.into_iter().map(|name| (name.clone(), read_destination(r, &name))).collect(),
    }
}

fn read_destination(r: &mut Reader, name: &str) -> Vec<Address> {
    let section = format!("stored.destinations.{name}");
    r.section(&section);
    if !is_safe_dir_name(name) {
        r.refuse(&section, format!("invalid destination name: expected {NAME_HINT}"));
    }
    for key in FILE_KEYS {
        r.path(&format!("{section}.{key}"));
    }
    r.text(&format!("{section}.proxy"), "http://HOST:PORT", super::bridges::parse_proxy);
    r.string(&format!("{section}.tls_server_name"), "a host name or an IP address", super::bridges::is_server_name);
    let key = format!("{section}.address");
    let texts = r.read(&key, ADDRESS_HINT, super::bridges::address_texts).unwrap_or_default();
    r.require(&key, ADDRESS_HINT);
    let addresses: Result<Vec<Address>, String> = texts.iter().map(|text| bridge_address::parse(text)).collect();
    addresses.map_err(|why| r.refuse(&key, why)).unwrap_or_default()
}

impl super::Running {
    /// Whether `stored.writers` lets the administrator with this name change the stored configuration.
    #[must_use]
    pub fn is_writer(&self, name: &str) -> bool {
        self.config().stored.writers.iter().any(|writer| writer == name || writer == "*")
    }

    /// The names in `[stored.destinations]`.
    #[must_use]
    pub fn destinations(&self) -> Vec<String> {
        self.config().stored.destinations.keys().cloned().collect()
    }
}
