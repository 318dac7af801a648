//! EMQX's bans. `users import` stores them, so the migration only prepares for them.

use super::super::global::GlobalSettings;
use super::super::paths::shell_word;
use super::super::report::{Location, Remark, Report};
use super::archive::Survey;
use super::authentication::Authentication;
use files::words::pluralize;

/// Returns the reason to close all listeners, if there is one.
pub(super) fn read(
    archive: Option<&Survey>,
    logins: &Authentication<'_>,
    top: &Location,
    global: &mut GlobalSettings,
    report: &mut Report,
) -> Option<Remark> {
    let Some(archive) = archive else {
        report.note(top, "bans are in EMQX's database: name the archive of `emqx ctl data export` to migrate them");
        return None;
    };
    if !archive.has_ban_table {
        report.note(&archive.place(), "the archive lacks the table `emqx_banned`. If EMQX has bans, export all tables");
    }
    if archive.bans > 0 && logins.database.is_none() {
        global.needs_user_database = true;
        let (file, bans) = (shell_word(&archive.path), pluralize(archive.bans, "ban"));
        let why = format!("start brokerd, then import {bans}: `brokerctl users import {file} --only bans`");
        report.warn(&archive.place(), why);
        if !logins.has_external_sources() {
            let why = "bans need `auth.identities`. With it, brokerd refuses clients that send an unknown user name. If \
                       clients send one, add these users";
            report.warn(&archive.place(), why);
        }
    }
    let why = format!(
        "brokerd cannot ban by a regular expression, and EMQX has {}. Ban these clients by name in EMQX, lift the \
         expressions, and repeat the export",
        pluralize(archive.pattern_bans, "such ban")
    );
    (archive.pattern_bans > 0).then(|| Remark::at(&archive.place(), why))
}
