//! The list of commands in `brokerctl --help`, grouped by task. clap itself has only one flat list.

use crate::text::wrapped;

const TASKS: [(&str, &[&str]); 7] = [
    ("Monitor and troubleshoot", &["status", "doctor", "top", "dashboard", "alarms", "broker", "trace", "log"]),
    ("Clients and messages", &["clients", "sessions", "subscriptions", "topics", "history", "retainer", "exclusive"]),
    ("Cluster", &["cluster", "node", "rebalance", "routes"]),
    ("Users and permissions", &["users", "groups", "tenants", "authz", "banned", "passwd", "auth", "admins", "audit"]),
    ("Configuration", &["conf", "listeners", "tls", "bridges", "rules", "histories"]),
    ("Backup and migration", &["data", "stores", "migrate"]),
    ("Tools", &["bench", "completions"]),
];

const NAME_WIDTH: usize = 15;
/// With the indentation and the name, a line has at most 80 columns.
const ABOUT_WIDTH: usize = 63;

pub(super) fn help_template<Commands: clap::Subcommand>() -> String {
    let commands = Commands::augment_subcommands(clap::Command::new(""));
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (task, names) in TASKS {
        template += &format!("\n{task}:\n");
        for name in names {
            let about = commands.find_subcommand(name).and_then(clap::Command::get_about);
            let lines = wrapped(&about.map(ToString::to_string).unwrap_or_default(), ABOUT_WIDTH);
            template += &format!("  {name:NAME_WIDTH$}{}\n", lines.join(&format!("\n  {:NAME_WIDTH$}", "")));
        }
    }
    template + "\nOptions:\n{options}{after-help}"
}
