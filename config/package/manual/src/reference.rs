//! Generates the reference pages in `docs`: all commands of `brokerctl`, and all metrics.

use std::fmt::Write;

use brokerd_admin::health::Figure;
use brokerd_base::metrics;
use clap::{Arg, Command};

/// `docs/brokerctl.md`.
pub(crate) fn commands_page(mut command: Command) -> String {
    command.build();
    let mut page = String::from(
        "# brokerctl, command by command\n\n`--help` shows the same text, with examples. `cargo run -p manual -- --reference docs` generates \
         this page.\n\n## Options of every command\n",
    );
    write_table(&mut page, &options(&command, Arg::is_global_set));
    let is_of_list = |arg: &Arg| ["filter", "sort", "columns", "watch"].contains(&arg.get_id().as_str());
    let of_lists = leaf_commands(&command)
        .into_iter()
        .map(|leaf| options(leaf, is_of_list))
        .max_by_key(Vec::len)
        .unwrap_or_default();
    page.push_str("\n## Options of every list\n");
    write_table(&mut page, &of_lists);
    page.push_str("\n## Commands without a group\n");
    write_section(&mut page, &mut command, "brokerctl", &of_lists, &[], &mut Vec::new());
    page
}

/// `shared` holds the options already listed for all commands of this section. `described` holds those already listed
/// for an earlier command of this section.
fn write_section(
    page: &mut String,
    command: &mut Command,
    path: &str,
    of_lists: &[String],
    shared: &[String],
    described: &mut Vec<String>,
) {
    let mut names: Vec<String> = command.get_subcommands().map(|one| one.get_name().to_owned()).collect();
    names.retain(|name| name != "help");
    for name in names {
        let Some(inner) = command.find_subcommand_mut(&name).filter(|inner| !inner.is_hide_set()) else { continue };
        let path = format!("{path} {name}");
        let mut shared = shared.to_vec();
        if inner.has_subcommands() {
            described.clear();
            let _ = write!(page, "\n## {path}\n\n{}\n", about(inner)); // cannot fail for a `String`
            let of_all = common_options(inner, of_lists, &shared);
            if !of_all.is_empty() {
                page.push_str("\nAll of these commands take:\n");
                write_table(page, &of_all);
                shared.extend(of_all);
            }
        } else {
            let usage = inner.render_usage().to_string();
            let usage = usage.trim_start_matches("Usage: ").replace(" [OPTIONS]", "");
            let _ = write!(page, "\n**`{usage}`**: {}\n", about(inner));
            let (lists, own): (Vec<_>, Vec<_>) =
                local_options(inner).into_iter().partition(|option| of_lists.contains(option));
            if !lists.is_empty() {
                page.push_str("\nTakes the [common list options](#options-of-every-list).\n");
            }
            let own = own.into_iter().filter(|option| !shared.contains(option));
            let (repeated, new): (Vec<_>, Vec<_>) = own.partition(|option| described.contains(option));
            write_table(page, &new);
            write_repeated_flags(page, &repeated);
            described.extend(new);
        }
        write_section(page, inner, &path, of_lists, &shared, described);
    }
}

/// Lists the flags of already described options. Positional arguments are in the usage line.
fn write_repeated_flags(page: &mut String, rows: &[String]) {
    let flags = rows.iter().filter_map(|row| row.split(['`', ' ']).nth(2).filter(|name| name.starts_with("--")));
    let flags: Vec<String> = flags.map(|flag| format!("`{flag}`")).collect();
    if !flags.is_empty() {
        let _ = write!(page, "\nAlso takes {}, as above.\n", flags.join(", "));
    }
}

/// The options that all subcommands share. Empty for fewer than three subcommands.
fn common_options(command: &Command, of_lists: &[String], shared: &[String]) -> Vec<String> {
    let leaves = leaf_commands(command);
    let (Some(first), true) = (leaves.first(), leaves.len() > 2) else { return Vec::new() };
    let others: Vec<Vec<String>> = leaves[1..].iter().map(|leaf| local_options(leaf)).collect();
    let is_new = |option: &String| !of_lists.contains(option) && !shared.contains(option);
    let is_everywhere = |option: &String| others.iter().all(|other| other.contains(option));
    local_options(first).into_iter().filter(|option| is_new(option) && is_everywhere(option)).collect()
}

fn leaf_commands(command: &Command) -> Vec<&Command> {
    let inner = command.get_subcommands().filter(|inner| inner.get_name() != "help" && !inner.is_hide_set());
    inner.flat_map(|inner| if inner.has_subcommands() { leaf_commands(inner) } else { vec![inner] }).collect()
}

fn about(command: &Command) -> String {
    let text = command.get_long_about().or_else(|| command.get_about()).map(ToString::to_string).unwrap_or_default();
    text.trim().to_owned()
}

fn local_options(command: &Command) -> Vec<String> {
    options(command, |arg| !arg.is_global_set())
}

fn write_table(page: &mut String, options: &[String]) {
    if !options.is_empty() {
        page.push_str("\n| option | |\n|---|---|\n");
        page.extend(options.iter().map(String::as_str));
    }
}

/// A row for each option.
fn options(command: &Command, is_wanted: impl Fn(&Arg) -> bool) -> Vec<String> {
    let wanted = command.get_arguments().filter(|arg| is_wanted(arg) && !arg.is_hide_set() && arg.get_id() != "help");
    wanted.map(option_row).collect()
}

fn option_row(arg: &Arg) -> String {
    let name = match (arg.get_long(), arg.get_value_names()) {
        (None, names) => names.map_or_else(|| arg.get_id().to_string(), |names| names.join(" ")),
        (Some(long), Some(names)) if arg.get_action().takes_values() => format!("--{long} {}", names.join(" ")),
        (Some(long), _) => format!("--{long}"),
    };
    let mut help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    let values: Vec<String> = arg.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect();
    if arg.get_action().takes_values() && !values.is_empty() {
        let _ = write!(help, ": {}", values.join(", "));
    }
    let defaults: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    if !defaults.is_empty() && arg.get_action().takes_values() && !arg.is_hide_default_value_set() {
        let _ = write!(help, " [default: {}]", defaults.join(" "));
    }
    format!("| `{}` | {} |\n", name.replace('|', "\\|"), help.replace('|', "\\|").replace('\n', " "))
}

/// `docs/metrics.md`.
pub(crate) fn metrics_page() -> String {
    let mut page = String::from(
        "# Metrics\n\nPrometheus scrapes all metrics from `/metrics` at `health.listen`. `brokerctl broker metrics` shows the counters, and \
         `brokerctl broker stats` shows the gauges. `cargo run -p manual -- --reference docs` generates this page.\n\n\
         `broker metrics` adds up a counter with labels, and shows `brokerd_tenant_pauses_total` as `tenant.pauses`.\n",
    );
    for (title, is_counter) in [("Counters, since the start", true), ("Gauges", false)] {
        let _ = write!(page, "\n## {title}\n\n| name | in Prometheus | what it counts |\n|---|---|---|\n");
        for (name, _, help) in metrics::all_metrics().filter(|(_, one, _)| *one == is_counter) {
            let shown = Figure { name, value: 0, is_counter, help }.exposed_name();
            let _ = writeln!(page, "| `{name}` | `{shown}` | {help} |");
        }
    }
    page.push_str(
        "\n## Bridges\n\nThe `name` label contains the bridge name.\n\n| in Prometheus | what it shows |\n|---|---|\n",
    );
    for (name, help) in brokerd_node::broker::bridge_metrics() {
        let _ = writeln!(page, "| `{name}` | {help} |");
    }
    page.push_str(
        "\n## Histories\n\nThe `name` label contains the name of the [history](history.md). Only the node that has it reports \
         these metrics.\n\n| in Prometheus | what it shows |\n|---|---|\n",
    );
    for (name, help) in brokerd_node::broker::history_metrics() {
        let _ = writeln!(page, "| `{name}` | {help} |");
    }
    page.push_str(
        "\n## Large queues\n\nThe `name` label contains the client id. A node shows its ten largest queues, from 1,000 messages \
         or 1 MiB on.\n\n| in Prometheus | what it shows |\n|---|---|\n",
    );
    for (name, help) in brokerd_node::broker::queue_metrics() {
        let _ = writeln!(page, "| `{name}` | {help} |");
    }
    page.push_str("\n## Rules\n\nThe `name` label contains the id of the rule.\n\n| in Prometheus | what it counts |\n|---|---|\n");
    for (name, help) in brokerd_node::broker::rule_metrics() {
        let _ = writeln!(page, "| `{name}` | {help} |");
    }
    page.push_str(
        "\n## Tenants\n\nThe `tenant` label contains the name of the tenant. A node labels its first `tenants.max_metric_labels` tenants, \
         and adds up all later ones under `(other)`. The last metric has no label. A node without tenants has none of these \
         metrics.\n\n| in Prometheus | what it shows |\n|---|---|\n",
    );
    for (name, help) in brokerd_node::broker::tenant_metrics() {
        let _ = writeln!(page, "| `{name}` | {help} |");
    }
    page.push_str("\n## Sparkplug\n\nThis metric appears with its first count.\n\n| in Prometheus | what it counts |\n|---|---|\n");
    for (name, help) in brokerd_node::broker::sparkplug_metrics() {
        let _ = writeln!(page, "| `{name}` | {help} |");
    }
    let _ = write!(page, "\n## Histograms, in seconds\n\n| in Prometheus | what it measures |\n|---|---|\n");
    for (name, help) in metrics::spans() {
        let _ = writeln!(page, "| `brokerd_{}` | {help} |", name.replace('.', "_"));
    }
    page
}
