//! `authorization` of EMQX: its sources in their order, `no_match` and the cache.

use std::path::Path;

use super::super::global::GlobalSettings;
use super::super::lines::read_text;
use super::super::paths::{Origin, Paths};
use super::super::report::{Location, Remark, Report};
use super::super::section::Section;
use super::super::toml_text::toml_list;
use super::archive::Survey;
use super::authentication::{Authentication, DATABASE};
use super::backends::{Backend, BackendRole, Kind};
use super::context::EmqxContext;
use super::database_rules;
use super::node::Node;
use super::releases::Version;
use super::rules::{self, NoMatchPolicy, Rules, Terms};
use super::sources::{in_container, resolve};
use super::subjects::InstallationFacts;
use super::term::Term;
use super::values::{clamped_duration, number};
use files::words::pluralize;

const DEFAULT_FILE: &str = "etc/acl.conf";
const FILE: &str = "file";

pub(super) struct Authorization {
    pub(super) rules: Rules,
    /// Whether brokerd needs an ACL file for `rules`.
    pub(super) has_file: bool,
    /// Whether `users import` must store the rules of the built-in database.
    pub(super) needs_import: bool,
    /// The sources that are HTTP services or databases.
    pub(super) backends: Vec<Section>,
    /// Whether a rule has a topic such as `"eq a/#"`.
    pub(super) has_eq_prefix: bool,
}

impl Authorization {
    /// Whether a backend's answer can depend on this placeholder. The rows of a database can have any.
    pub(super) fn backends_use(&self, placeholder: &str) -> bool {
        self.backends.iter().any(|section| section.name != Kind::Http.name() || section.uses(placeholder))
    }
}

/// The files that the command line names.
#[derive(Clone, Copy)]
pub(super) struct RuleFiles<'a> {
    pub(super) acl: Option<&'a Path>,
    pub(super) database: Option<&'a Path>,
    pub(super) archive: Option<&'a Survey>,
    /// Whether EMQX can have rules for single namespaces, which `database` does not contain.
    pub(super) may_lack_namespaces: bool,
}

enum Source<'n> {
    /// `acl.conf` or the built-in database. Both go into brokerd's ACL file.
    Rules(&'n Location, Result<Terms, Remark>),
    /// The built-in database, with too many rules for the ACL file. `users import` stores them in the user database.
    Imported(&'n Location),
    Backend(&'n Node, Kind),
    Other(&'n Node),
}

/// The sources that are translated so far.
struct SourceChain<'a> {
    config: &'a Node,
    context: &'a EmqxContext<'a>,
    has_user_names: bool,
    has_eq_prefix: bool,
    /// brokerd's names of the sources.
    order: Vec<&'static str>,
    rules: Rules,
    backends: Vec<Section>,
}

/// Translates the sources up to the first one that has no translation. brokerd denies whatever reaches that source.
pub(super) fn read(
    config: &Node,
    files: RuleFiles<'_>,
    logins: &Authentication<'_>,
    facts: InstallationFacts,
    context: &EmqxContext<'_>,
    global: &mut GlobalSettings,
    report: &mut Report,
) -> Authorization {
    let mut sources = sources(config, files, context, report);
    if let Some(archive) = files.archive {
        check_imported_rules(&mut sources, archive, logins);
        exempt_superusers(archive, logins, facts, global, report);
    }
    let terms =
        sources.iter().filter_map(|it| if let Source::Rules(_, terms) = it { terms.as_ref().ok() } else { None });
    let is_prefixed = |term: &Term| matches!(term, Term::Text(text) if text.starts_with("eq "));
    let has_eq_prefix = terms.clone().flatten().any(|(_, term)| term.any(&is_prefixed));
    let (mut rules, has_user_names) = (Rules::new(facts, terms), facts.has_user_names);
    // The last line must also decide the topics of rules that EMQX does not use, because an import may store them.
    rules.dollar_levels.extend(files.archive.into_iter().flat_map(|archive| archive.dollar_levels.clone()));
    let mut chain =
        SourceChain { config, context, has_user_names, has_eq_prefix, order: Vec::new(), rules, backends: Vec::new() };
    let mut rest = no_match(config, context);
    for source in sources {
        let is_unreachable = matches!(rest, NoMatchPolicy::Unreadable(_));
        match source {
            Source::Backend(node, _) if is_unreachable || chain.rules.denies_everything() => {
                let why = "this source is left out, because brokerd denies all requests before they reach it";
                report.warn(&node.place, why);
                node.consume();
                rest = if is_unreachable { rest } else { NoMatchPolicy::Denied };
            }
            Source::Other(node) if is_unreachable => node.consume(),
            _ if is_unreachable => {}
            source => rest = chain.add(source, report).map_or_else(NoMatchPolicy::Unreadable, |()| rest),
        }
    }
    chain.finish(rest, global, report)
}

/// Rules may be left to the import only if no client can connect before it, and if they cover all later `$` topics.
fn check_imported_rules(sources: &mut [Source<'_>], archive: &Survey, logins: &Authentication<'_>) {
    let is_covered = |source: &Source<'_>| match source {
        Source::Rules(_, terms) => {
            rules::dollar_levels(terms.iter().flatten().map(|(_, term)| term)).is_subset(&archive.dollar_levels)
        }
        _ => false,
    };
    let has_owners = logins.has_user_names() || !archive.has_user_rules;
    let is_safe = logins.has_only_database_users() && has_owners && sources.iter().skip(1).all(is_covered);
    for (at, source) in sources.iter_mut().enumerate() {
        if let Source::Imported(place) = *source
            && (at > 0 || !is_safe)
        {
            let why = "the built-in database has too many rules for an ACL file, so brokerd denies what it decides. \
                       \"Many rules\" in docs/from-emqx.md names the conditions for an import";
            *source = Source::Rules(place, Err(Remark::at(place, why)));
        }
    }
}

/// EMQX applies no rules to superusers.
fn exempt_superusers(
    archive: &Survey,
    logins: &Authentication<'_>,
    facts: InstallationFacts,
    global: &mut GlobalSettings,
    report: &mut Report,
) {
    let Some(database) = &logins.database else { return };
    let Some(users) = archive.chains.get(&database.chain).filter(|users| users.superuser_count > 0) else { return };
    // Otherwise another client could claim a superuser's name.
    let has_proven_names = logins.has_only_database_users() && !facts.has_tenants;
    let exempt = if has_proven_names { &users.superusers[..] } else { &[] };
    if !exempt.is_empty() {
        global.set("authz", "superusers", toml_list(exempt));
    }
    if exempt.len() < users.superuser_count {
        let others = pluralize(users.superuser_count - exempt.len(), "superuser");
        let why = "Add the names to `authz.superusers`, unless another source of logins or a tenant has them too";
        report.warn(&archive.place(), format!("the rules apply to {others} of EMQX. {why}"));
    }
}

fn no_match(config: &Node, context: &EmqxContext<'_>) -> NoMatchPolicy {
    match config.read_one_of("authorization.no_match", &["allow", "deny"]) {
        Some("allow") => NoMatchPolicy::Allowed(config.place_of("authorization.no_match").clone()),
        Some(_) => NoMatchPolicy::Denied,
        None => match context.version {
            Some(Version::Five) => NoMatchPolicy::Allowed(config.place_of("authorization").clone()),
            Some(Version::Six) => NoMatchPolicy::Denied,
            None => NoMatchPolicy::Unknown(config.place_of("authorization").clone()),
        },
    }
}

fn sources<'n>(
    config: &'n Node,
    files: RuleFiles<'_>,
    context: &EmqxContext<'_>,
    report: &mut Report,
) -> Vec<Source<'n>> {
    let file = |place, path| Source::Rules(place, read_rules(place, path, files.acl, context.paths));
    let mut has_database = false;
    let source = |node: &'n Node| {
        // A source that applies only to some clients may hide the denials of later ones.
        let is_for_all = node.get("precondition").is_none() || node.read_one_of("precondition", &[""]).is_some();
        match node.read("type", Some) {
            // An export has the text of the file instead of its path.
            Some(FILE) if is_for_all && files.acl.is_none() && node.get("rules").is_some() => {
                node.ignore("path");
                let name = format!("acl.conf in {}", node.place.file);
                Source::Rules(&node.place, rules::parse_file(node.read("rules", Some).unwrap_or("?"), &name))
            }
            Some(FILE) if is_for_all => {
                node.ignore("rules");
                file(&node.place, node.read("path", Some).unwrap_or(DEFAULT_FILE))
            }
            Some("built_in_database") if is_for_all => {
                has_database = true;
                node.ignore("max_rules");
                database_source(&node.place, files)
            }
            name => name.and_then(Kind::parse).map_or(Source::Other(node), |kind| Source::Backend(node, kind)),
        }
    };
    let sources = match config.get("authorization.sources").map(|list| (list, list.enabled_items("type"))) {
        None => vec![file(&config.place, DEFAULT_FILE)],
        Some((list, None)) => vec![Source::Other(list)],
        Some((_, Some(nodes))) => nodes.into_iter().map(source).collect(),
    };
    if files.database.is_some() && !has_database {
        let why = "--database-rules is not used: `authorization.sources` has no `built_in_database` for all clients";
        report.warn(config.place_of("authorization.sources"), why);
    }
    if let Some(archive) = files.archive.filter(|archive| archive.rule_count > 0 && !has_database) {
        let why =
            "the rules of the built-in database are not used: `authorization.sources` does not have it for all clients";
        report.note(&archive.place(), why);
    }
    sources
}

fn database_source<'n>(place: &'n Location, files: RuleFiles<'_>) -> Source<'n> {
    let Some(archive) = files.archive.filter(|_| files.database.is_none()) else {
        return Source::Rules(place, read_database(place, files));
    };
    if !archive.has_rule_table {
        let why = "the archive lacks the table `emqx_acl`, so brokerd denies what the built-in database decides. Repeat \
                   the export with all tables, or name a file of its rules with --database-rules";
        return Source::Rules(place, Err(Remark::at(place, why)));
    }
    if archive.has_namespace_rules && files.may_lack_namespaces {
        let why = "namespaces have their own rules, which are not migrated. brokerd denies what the built-in database \
                   decides. See \"Rules of namespaces\" in docs/reference/emqx.md";
        return Source::Rules(place, Err(Remark::at(place, why)));
    }
    archive.rule_terms().map_or(Source::Imported(place), |terms| Source::Rules(place, Ok(terms)))
}

/// `path` is that of EMQX's settings. `--acl` may name a copy of a mounted file, but no other file.
fn read_rules(place: &Location, path: &str, named: Option<&Path>, paths: &Paths) -> Result<Terms, Remark> {
    let Some(named) = named else { return read_file(place, &resolve(path, paths)) };
    if let Origin::Mounted(mounted) = paths.origin(&in_container(path))
        && read_text(&mounted).is_ok_and(|expected| read_text(named).is_ok_and(|text| text != expected))
    {
        let why = "as these rules, but --acl names a different file, so brokerd denies everything. Leave out --acl, or \
                   replace the mount with --map-path";
        return Err(Remark::at(place, format!("Compose mounts {} {why}", mounted.display())));
    }
    read_file(place, named)
}

fn read_file(place: &Location, path: &Path) -> Result<Terms, Remark> {
    let name = path.display().to_string();
    let unreadable =
        |why| Remark::at(place, format!("`{name}` {why}. brokerd denies everything. Name the file with --acl"));
    rules::parse_file(&read_text(path).map_err(unreadable)?, &name)
}

fn read_database(place: &Location, files: RuleFiles<'_>) -> Result<Terms, Remark> {
    let remedy = "brokerd denies what the built-in database decides. Name the archive of `emqx ctl data export` too, or \
                  a file of its rules with --database-rules";
    let path = files.database.ok_or_else(|| Remark::at(place, remedy))?;
    let name = path.display().to_string();
    let terms =
        database_rules::read(path, &name).map_err(|why| Remark::at(place, format!("`{name}` {why}. {remedy}")))?;
    // The rules of a namespace come before the global ones, so not even a global `allow` is safe.
    let why = "clients can have a namespace (the attribute `tns`). Since 6.1, EMQX keeps separate rules for each \
               namespace, and the export has only the global ones. brokerd denies what the built-in database decides. \
               If no namespace has rules, pass --no-namespace-rules. Otherwise see docs/migration.md";
    if files.may_lack_namespaces { Err(Remark::at(place, why)) } else { Ok(terms) }
}

impl SourceChain<'_> {
    fn add(&mut self, source: Source<'_>, report: &mut Report) -> Result<(), Remark> {
        match source {
            // brokerd has one file, at one position.
            Source::Rules(place, _) if self.order.contains(&FILE) && self.order.last() != Some(&FILE) => {
                let why = "brokerd has one ACL file for acl.conf and the built-in database, and denies what this source \
                           decides. Put the two next to each other in `authorization.sources`";
                Err(Remark::at(place, why))
            }
            Source::Rules(_, terms) => {
                self.order.extend((!self.order.contains(&FILE)).then_some(FILE));
                self.rules.add(terms?, report)
            }
            Source::Imported(place) => {
                self.order.push(DATABASE);
                report.note(place, "the built-in database has too many rules for acl.conf: `users import` stores them");
                Ok(())
            }
            Source::Backend(node, kind) if !self.order.contains(&kind.name()) => self.add_backend(node, kind, report),
            Source::Backend(node, _) | Source::Other(node) => {
                node.consume();
                let why = "EMQX has rules outside of acl.conf. brokerd denies what they decide, until you write them \
                           into acl.conf";
                Err(Remark::at(&node.place, why))
            }
        }
    }

    fn add_backend(&mut self, node: &Node, kind: Kind, report: &mut Report) -> Result<(), Remark> {
        let lost = |why| format!("this source is not migrated, so brokerd denies what it decides: {why}");
        let backend = Backend::translate(node, kind, BackendRole::Topics, self.config, self.context, report)
            .map_err(|why| Remark::at(&node.place, lost(why)))?;
        self.order.push(kind.name());
        self.backends.push(backend.section);
        Ok(())
    }

    fn finish(self, rest: NoMatchPolicy, global: &mut GlobalSettings, report: &mut Report) -> Authorization {
        let Self { config, order, mut rules, backends, has_user_names, has_eq_prefix, .. } = self;
        if backends.is_empty() {
            rules.finish(rest, report);
            let needs_import = order.contains(&DATABASE);
            if needs_import {
                global.set("authz", "sources", toml_list(&[DATABASE, FILE]));
            }
            return Authorization { rules, has_file: true, needs_import, backends, has_eq_prefix };
        }
        let mut no_match = "\"deny\"";
        let is_file_last = order.last() == Some(&FILE);
        if !matches!(rest, NoMatchPolicy::Allowed(_)) {
            rules.report_denial(rest, report);
        } else if is_file_last && !rules.wide_denials.is_empty() {
            // `no_match = "allow"` would allow the topics that these denials miss.
            rules.finish(rest, report);
        } else {
            no_match = "\"allow\"";
        }
        for place in rules.wide_denials.iter().filter(|_| !is_file_last) {
            let why = "in brokerd, a wildcard does not match topics that begin with `$`, so the later sources decide \
                       about them. If clients could use `$aws/...`, add `$aws/#` to this rule in the new acl.conf";
            report.warn(place, why);
        }
        global.set("authz", "sources", toml_list(&order));
        global.set("authz", "no_match", no_match);
        if !has_user_names {
            global.set("authz", "trust_username", true); // without the name, rules that deny something would be missed
        }
        translate_cache(config, global, report);
        Authorization { rules, has_file: order.contains(&FILE), needs_import: false, backends, has_eq_prefix }
    }
}

fn translate_cache(config: &Node, global: &mut GlobalSettings, report: &mut Report) {
    let Some(cache) = config.get("authorization.cache") else { return };
    let excludes = cache.get("excludes").filter(|it| it.string_list().is_none_or(|topics| !topics.is_empty()));
    if cache.has_text_at("enable", "false") {
        global.set("authz", "cache_for", "\"0s\"");
    } else if let Some(excludes) = excludes {
        global.set("authz", "cache_for", "\"0s\"");
        let why =
            "brokerd cannot exclude topics from its cache, so the cache is off and every message waits for a source";
        report.warn(&excludes.place, format!("`authorization.cache.excludes`: {why}"));
    } else {
        global.set_if_some("authz", "cache_for", cache.read("ttl", clamped_duration(0..=86_400_000)));
        let size = cache.read("max_size", number(1..=u64::MAX));
        global.set_if_some("authz", "cache_size", size.map(|size| size.min(100_000)));
    }
}
