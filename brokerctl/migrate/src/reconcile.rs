//! brokerd has one password file and one ACL file for all listeners. Listeners that need other files stay closed.

use std::path::Path;

use super::lines::FileRef;
use super::listener::Listener;
use super::report::Report;
use super::security::Security;

fn path(file: Option<&FileRef>) -> Option<&Path> {
    file.map(|file| &*file.path)
}

/// Chooses the files that apply to all listeners, and closes listeners that they do not fit.
pub(super) fn reconcile(listeners: &mut [Listener], report: &mut Report) -> Security {
    for listener in listeners.iter_mut().filter(|it| it.closed.is_empty() && it.security.import.is_some()) {
        if let Some(rules) = listener.security.rules.clone() {
            let why = "`acl_file`: brokerd would add the permissions of the plugin's roles to these rules";
            listener.close(report, &rules.place, why);
        }
    }
    let mut open: Vec<&mut Listener> = listeners.iter_mut().filter(|it| it.closed.is_empty()).collect();
    let with_passwords = open.iter().find(|it| it.security.passwords.is_some());
    let Some(chosen) = with_passwords.or(open.first()).map(|it| it.security.clone()) else {
        return listeners.first().map(|it| it.security.clone()).unwrap_or_default();
    };
    for listener in &mut open {
        let Security { passwords, rules, import, .. } = listener.security.clone();
        let place = listener.place.clone();
        if path(rules.as_ref()) != path(chosen.rules.as_ref()) {
            let place = rules.map_or(place, |it| it.place);
            listener.close(report, &place, "`acl_file`: brokerd has the same rules for all listeners");
        } else if passwords.is_some() && path(passwords.as_ref()) != path(chosen.passwords.as_ref()) {
            let place = passwords.map_or(place, |it| it.place);
            listener.close(report, &place, "`password_file`: brokerd has the same password file for all listeners");
        } else if import.as_ref().map(|it| &it.file) != chosen.import.as_ref().map(|it| &it.file) {
            listener.close(report, &place, "`plugin`: another listener does not have the same plugin");
        } else if passwords.is_none() && chosen.passwords.is_some() && import.is_none() {
            if listener.security.allows_anonymous() {
                let why = "`listener`: mosquitto accepts every user name here. brokerd checks the password";
                report.warn(&place, why);
            } else {
                listener.close(report, &place, "`listener`: without a `password_file`, mosquitto lets nobody in here");
            }
        }
    }
    chosen.report_import(report);
    chosen
}
