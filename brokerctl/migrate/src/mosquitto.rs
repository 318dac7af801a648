//! `brokerctl migrate mosquitto`

use std::path::{Path, PathBuf};

use super::acl::Acl;
use super::directory::Directory;
use super::lines::{self, read_text};
use super::outcome::{MigrationResult, Outcome};
use super::passwords::{self, Passwords};
use super::paths::{Mappings, Paths, shell_word};
use super::plan::MigrationPlan;
use super::render::PASSWORDS;
use super::report::Location;
use super::rules;
use crate::error::Error;

const MAP_PATH_HINT: &str = "If the path is one of a container, use --map-path";

/// Generate a configuration, users and rules from mosquitto.conf
///
/// The files brokerd.toml, passwords and acl.conf are written to the new directory. Clients keep
/// their passwords and permissions, and never gain permissions. If a setting is neither converted
/// nor known to be harmless, the affected listeners are commented out in brokerd.toml, along with
/// the reason.
///
/// Each `connection` section becomes a bridge, with its password in a separate file.
///
/// If any lines cannot be carried over, the command lists them and exits with 8. Stored sessions
/// and messages are not migrated.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  brokerctl migrate mosquitto /etc/mosquitto/mosquitto.conf --to brokerd
  brokerctl migrate mosquitto m.conf --map-path /mosquitto=/srv/mq --to brokerd
  brokerd --config brokerd/brokerd.toml --check-config")]
pub struct Mosquitto {
    /// mosquitto configuration file. Included files are read too
    file: PathBuf,
    #[command(flatten)]
    mappings: Mappings,
    /// New directory for the result
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
}

impl Mosquitto {
    pub(super) fn run(self, cluster_secret: &str) -> Result<Outcome, Error> {
        let directory = Directory::check(&self.to)?;
        let paths = Paths::new(&self.file, self.mappings, "/mosquitto/config");
        let lines = lines::read(&self.file, &paths)?;
        let mut plan = MigrationPlan::new(&lines, &self.file, &paths)?;
        paths.report_guesses(&Location { file: self.file.display().to_string(), line: 1 }, &mut plan.report);
        let passwords = read_passwords(&mut plan, &directory.path);
        let rules = read_rules(&mut plan, passwords.as_ref());
        let files = lines.into_iter().map(|line| line.place.file).collect();
        MigrationResult { program: "mosquitto", main: self.file, files, plan, passwords, rules }
            .write(&directory, cluster_secret)
    }
}

/// `None` if brokerd needs no password file, because all clients are anonymous and unrestricted.
fn read_passwords(plan: &mut MigrationPlan, dir: &Path) -> Option<Passwords> {
    let add = format!("`brokerctl passwd {} NAME`", shell_word(&dir.join(PASSWORDS)));
    if plan.security.import.is_some() {
        return None;
    }
    if let Some(file) = &plan.security.passwords {
        return Some(match read_text(&file.path) {
            Ok(text) => passwords::read(&text, &file.path.display().to_string(), &add, &mut plan.report),
            Err(why) => {
                plan.report
                    .warn(&file.place, format!("`password_file`: the file {why}. Nobody can log in. {MAP_PATH_HINT}"));
                Passwords::default()
            }
        });
    }
    let open: Vec<_> = plan.open_listeners().map(|it| (it.place.clone(), it.security.allows_anonymous())).collect();
    let has_locked = open.iter().any(|(_, is_free)| !is_free);
    for (place, is_free) in open {
        if !is_free {
            plan.report.note(&place, "there is no `password_file`, so nobody can log in before you add users");
        } else if has_locked {
            plan.report
                .warn(&place, "mosquitto accepts every user name here. brokerd accepts only clients without one");
        }
    }
    let is_for_everybody =
        plan.open_listeners().count() > 0 && plan.open_listeners().all(|it| it.security.allows_anonymous());
    if let Some(rules) = plan.security.rules.as_ref().filter(|_| is_for_everybody) {
        let why = "`acl_file`: without a `password_file`, mosquitto accepts every user name. brokerd accepts only \
                   clients without one, until you add users with";
        plan.report.warn(&rules.place, format!("{why} {add}"));
    }
    (!is_for_everybody || plan.security.rules.is_some()).then(Passwords::default)
}

/// The text of the ACL file, and the number of rules.
fn read_rules(plan: &mut MigrationPlan, passwords: Option<&Passwords>) -> Option<(String, usize)> {
    let file = plan.security.rules.clone()?;
    let name = file.path.display().to_string();
    let has_anonymous = plan.open_listeners().any(|listener| listener.security.allows_anonymous());
    let report = &mut plan.report;
    let acl = match read_text(&file.path).map(|text| Acl::parse(&text, &name)) {
        Ok(Ok(acl)) => acl,
        Ok(Err((place, why))) => {
            report.warn(&place, format!("{why}. mosquitto refuses this file, so brokerd denies everything"));
            Acl::default()
        }
        Err(why) => {
            report.warn(&file.place, format!("`acl_file`: the file {why}. brokerd denies everything. {MAP_PATH_HINT}"));
            Acl::default()
        }
    };
    let why = "`acl_file`: mosquitto accepts every subscription, and then filters its messages. brokerd refuses a \
               subscription that matches more topics than the rules allow";
    report.note(&file.place, why);
    Some(rules::write(&acl, passwords.map_or(&[], |it| &it.users), has_anonymous, report))
}
