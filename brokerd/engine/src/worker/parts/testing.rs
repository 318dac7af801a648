//! Values for the unit tests of the parts, which need no worker.
#![allow(clippy::unwrap_used)]

use std::net::Ipv4Addr;
use std::sync::Arc;

use brokerd_access::auth::{Identity, Principal};
use brokerd_base::router::Subscriber;
use brokerd_config::{Config, FileText, Sources};
use mqtt::session::Session;
use mqtt::{Qos, Time, Version};

use crate::worker::sessions::history::SessionHistory;
use crate::worker::sessions::table::{Sessions, Slot};
use crate::worker::settings;
use crate::worker::settings::Settings;

pub(crate) fn config(text: &str) -> Config {
    let file = Some(FileText { path: "brokerd.toml".into(), text: text.into() });
    let environment = vec![("HOME".into(), "/nowhere".into())];
    let machine = brokerd_config::Machine { host_name: "here".into(), root: false };
    brokerd_config::load(&Sources { file, environment, machine, ..Sources::default() }).unwrap()
}

pub(crate) fn settings() -> Settings {
    settings::settings(&config(""), Arc::default())
}

pub(crate) fn anonymous() -> Identity {
    Identity::new(Principal::Anonymous, Ipv4Addr::LOCALHOST.into())
}

/// Offline sessions, in the slots from 0 on.
pub(crate) fn sessions(client_ids: &[&str]) -> Sessions {
    let mut sessions = Sessions::default();
    for client_id in client_ids {
        let session = Session::new((*client_id).into(), Version::V5, sessions.next_incarnation(), Time(0));
        sessions.insert(session, anonymous(), SessionHistory::default());
    }
    sessions
}

pub(crate) const fn subscriber(slot: Slot) -> Subscriber {
    Subscriber { session: slot.0, serial: 1, subscription_id: 0, worker: 0, qos: Qos::AtLeastOnce, flags: 0 }
}
