//! `users add --names`: adds a list of users with generated secrets. The broker checks all names before it adds the
//! first one. If the command stops early, it names the lines that are missing.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::pin::pin;

use files::Others;
use proto::admin::{IdentityImport, IdentityOrder, ImportedIdentity, Told};

use super::changes;
use super::import::parsed::ImportEntry;
use super::import::upload::{BATCH_SIZE, duplicate_names, print_errors, print_truncated, upload_all};
use super::secrets::SecretsPrinter;
use crate::api::{Api, ensure_replicated};
use crate::command::names::require_groups;
use crate::failure::Failure;
use crate::session::CommandContext;
use files::words::pluralize;

/// Enough for millions of names.
const MAX_FILE_SIZE: u64 = 64 << 20;
const QUOTES: [char; 6] = ['"', '`', '\'', '“', '„', '‘'];
const HEADER_ERROR: &str = "looks like the header of a column: delete the line, or move it down if it is a user";

pub(super) async fn add(session: &mut CommandContext<'_>, path: &Path, order: IdentityOrder) -> Result<(), Failure> {
    let is_stdin = path.as_os_str() == "-";
    let place = if is_stdin { "standard input".to_owned() } else { format!("`{}`", path.display()) };
    let source = if is_stdin { place.clone() } else { format!("file {}", path.display()) };
    let text = if is_stdin {
        files::read_from(io::stdin().lock(), MAX_FILE_SIZE).and_then(files::decode)
    } else {
        files::read_text(path, MAX_FILE_SIZE, Others::ReadAndWrite)
    };
    let text = text.map_err(|why| Failure::Usage(format!("{place} {why}")))?;
    let CommandContext { global, out, err, .. } = session;
    let mut refuse = |mistakes: Vec<String>| {
        let many = print_errors(&mut **err, &mistakes)?;
        Err(Failure::Failed(format!("nobody was added: {place} has {many}")))
    };
    let (users, mut mistakes) = read(&text);
    mistakes.extend(duplicate_names(&users));
    if !mistakes.is_empty() {
        return refuse(mistakes);
    }
    if users.is_empty() {
        return Err(Failure::Usage(format!("{place} contains no names")));
    }
    let mut api = Api::connect(global).await?;
    require_groups(&mut api, &order.tenant, order.about.as_ref().map_or(&[], |about| &about.groups)).await?;
    let order = IdentityOrder { source, ..order };
    let checked = upload_all(&api, &users, |users| dry_run_request(users, &order)).await?;
    if let Some(why) = common_error(&checked.errors, users.len()) {
        return Err(Failure::Failed(format!("nobody was added: {why}")));
    }
    if !checked.errors.is_empty() {
        return refuse(checked.errors.into_values().collect());
    }
    let (existing, new): (Vec<_>, Vec<_>) = (0..).zip(&users).partition(|(row, _)| checked.existing.contains(row));
    let new: Vec<&ImportEntry> = new.into_iter().map(|(_, one)| one).collect();
    let names: Vec<&str> = existing.iter().map(|(_, one)| one.row.name.as_str()).collect();
    let mut secrets = SecretsPrinter::begin(&mut **out, global, &names)?;
    let added = add_new(api, &new, &order, &mut secrets).await;
    let ended = secrets.end();

    let lines: Vec<_> = existing.iter().map(|(_, one)| format!("{}: `{}` exists", one.place, one.row.name)).collect();
    print_truncated(&mut **err, &lines)?;
    let unchanged =
        if lines.is_empty() { String::new() } else { format!(", {} existed and are unchanged", lines.len()) };
    writeln!(err, "{} added{unchanged}", pluralize(secrets.count, "user"))?;
    let BulkAddResult { without_group, failed, unresponsive } = added?;
    ended?;
    if without_group > 0 {
        let next = "brokerctl users edit --group GROUP NAME";
        let what = "no group: only rules for their names or for all clients apply";
        writeln!(err, "{without_group} users have {what}. Run: {next}")?;
    }
    if !failed.is_empty() {
        return Err(Failure::Failed(failed.join("; ")));
    }
    ensure_replicated(unresponsive.values())
}

/// One user per line, and the lines that are probably not a name.
fn read(text: &str) -> (Vec<ImportEntry>, Vec<String>) {
    let (mut users, mut mistakes) = (Vec::new(), Vec::new());
    for (at, (line, text)) in files::lines(text).enumerate() {
        let place = format!("line {line}");
        match parse_name(text).and_then(|name| if at == 0 && is_header(&name) { Err(HEADER_ERROR) } else { Ok(name) }) {
            Ok(name) => users.push(ImportEntry::new(place, ImportedIdentity { name, ..ImportedIdentity::default() })),
            Err(why) => mistakes.push(format!("{place}: {why}")),
        }
    }
    (users, mistakes)
}

/// Removes the quotes of CSV.
fn parse_name(line: &str) -> Result<String, &'static str> {
    let inner = line.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let name = match inner.filter(|inner| !inner.replace("\"\"", "").contains('"')) {
        Some(inner) => inner.replace("\"\"", "\"").trim().to_owned(),
        None if line.contains([',', ';', '\t']) => return Err("has several columns: write only a name"),
        None if line.starts_with(QUOTES) || line.starts_with("=\"") => {
            return Err("begins with a quote: write only a name");
        }
        None => line.to_owned(),
    };
    if name.contains(":$") { Err("has a password: use `brokerctl users import`") } else { Ok(name) }
}

fn is_header(name: &str) -> bool {
    let word: String = name.to_lowercase().chars().filter(|c| !" _-".contains(*c)).collect();
    let word = word.strip_suffix('s').unwrap_or(&word);
    let subject = ["name", "id"].iter().find_map(|end| word.strip_suffix(end));
    matches!(subject, Some("" | "client" | "device" | "login" | "user"))
        || matches!(word, "client" | "device" | "login" | "user")
}

fn dry_run_request(users: &[ImportEntry], order: &IdentityOrder) -> IdentityImport {
    let rows = users.iter().map(|one| ImportedIdentity { about: order.about.clone(), ..one.row.clone() });
    IdentityImport { rows: rows.collect(), is_trial: true, tenant: order.tenant.clone(), ..IdentityImport::default() }
}

/// The error that all users share, such as a missing group. `None` for a single user.
fn common_error(mistakes: &BTreeMap<usize, String>, users: usize) -> Option<&str> {
    let mut reasons = mistakes.values().filter_map(|mistake| Some(mistake.split_once(": ")?.1));
    let first = reasons.next()?;
    (users > 1 && mistakes.len() == users && reasons.all(|reason| reason == first)).then_some(first)
}

#[derive(Default)]
struct BulkAddResult {
    without_group: usize,
    failed: Vec<String>,
    unresponsive: BTreeMap<String, Told>,
}

async fn add_new(
    mut api: Api,
    users: &[&ImportEntry],
    order: &IdentityOrder,
    secrets: &mut SecretsPrinter<'_>,
) -> Result<BulkAddResult, Failure> {
    let mut added = BulkAddResult::default();
    let mut interrupted = pin!(tokio::signal::ctrl_c());
    for users in users.chunks(BATCH_SIZE) {
        let place = |one: Option<&&ImportEntry>| one.map(|one| one.place.clone()).unwrap_or_default();
        let (first, last) = (place(users.first()), place(users.last()));
        // An interrupted request would lose its secrets.
        tokio::select! {
            biased;
            _ = &mut interrupted => return Err(Failure::Failed(format!("interrupted before {first}: run the command again"))),
            () = std::future::ready(()) => {}
        }
        let names = users.iter().map(|one| one.row.name.clone()).collect();
        let asked = changes::send(&mut api, IdentityOrder { names, ..order.clone() }).await;
        let changed = asked.and_then(|changed| secrets.push(&changed.rows).map(|()| changed));
        let changed = changed.map_err(|failure| {
            let next = "Run `brokerctl users rotate` for these users, then repeat this command";
            let why = failure_text(&failure);
            Failure::Failed(format!("{why}: the secrets from {first} to {last} may be lost. {next}"))
        })?;
        added.without_group += changed.rows.iter().filter(|row| !row.note.is_empty()).count();
        let refused = changed.rows.iter().filter(|row| !row.why.is_empty());
        added.failed.extend(refused.map(|row| format!("`{}`: {}", row.name, row.why)));
        added.unresponsive.extend(changes::failed_nodes(changed.nodes));
    }
    Ok(added)
}

fn failure_text(failure: &Failure) -> String {
    match failure {
        Failure::Closed => "the reader of the output closed it".into(),
        other => other.to_string(),
    }
}

#[test]
fn quotes_and_headers_do_not_become_names() {
    let (users, mistakes) = read("\"User name\"\n\"a\"\n\"b, \"\"c\"\"\"\nname\n\"d\",\"e\"\n'f'\n\"g\n5\" pipe");
    assert_eq!(users.iter().map(|one| &*one.row.name).collect::<Vec<_>>(), ["a", "b, \"c\"", "name", "5\" pipe"]);
    let expected = ["line 1: looks like", "line 5: has several", "line 6: begins with", "line 7: begins with"];
    assert!(
        mistakes.len() == 4 && mistakes.iter().zip(expected).all(|(it, start)| it.starts_with(start)),
        "{mistakes:?}"
    );
    for (first, is_user) in [("name", false), ("client_id", false), ("Devices", false), ("user1", true), ("sid", true)]
    {
        assert_eq!(read(first).1.is_empty(), is_user, "{first}");
    }
}

#[test]
fn only_lines_with_a_single_name_are_users() {
    let (users, mistakes) = read("# fleet\nAA:BB:CC\r\n\n pump 7 \nfan,hall\nann:$7$101$a$b\n");
    let users: Vec<_> = users.iter().map(|one| (&*one.place, &*one.row.name)).collect();
    assert_eq!(users, [("line 2", "AA:BB:CC"), ("line 4", "pump 7")]);
    assert!(mistakes[0].starts_with("line 5: has several") && mistakes[1].starts_with("line 6: has a pass"));
}
