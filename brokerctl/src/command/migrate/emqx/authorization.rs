//! `authorization` of EMQX: its sources in their order, `no_match` and the cache.

use std::path::Path;

use super::super::global::GlobalSettings;
use super::super::lines::read_text;
use super::super::report::{Location, Remark, Report};
use super::super::section::Section;
use super::super::toml_text::toml_list;
use super::backends::{Backend, BackendRole, Kind};
use super::context::{EmqxContext, Version};
use super::node::Node;
use super::rules::{NoMatchPolicy, Rules};
use super::sources::resolve;
use super::values::{clamped_duration, number};

const DEFAULT_FILE: &str = "etc/acl.conf";
const FILE: &str = "file";

pub(super) struct Authorization {
    pub(super) rules: Rules,
    /// Whether brokerd needs an ACL file for `rules`.
    pub(super) has_file: bool,
    /// The sources that are HTTP services or databases.
    pub(super) backends: Vec<Section>,
}

enum Source<'n> {
    File(&'n Location, &'n str),
    Backend(&'n Node, Kind),
    Other(&'n Node),
}

/// The sources that are translated so far.
struct SourceChain<'a> {
    config: &'a Node,
    context: &'a EmqxContext<'a>,
    /// `--acl`
    acl_file: Option<&'a Path>,
    has_user_names: bool,
    /// brokerd's names of the sources.
    order: Vec<&'static str>,
    rules: Rules,
    backends: Vec<Section>,
}

/// Translates the sources up to the first one that has no translation. brokerd denies whatever reaches that source.
pub(super) fn read(
    config: &Node,
    acl_file: Option<&Path>,
    has_user_names: bool,
    context: &EmqxContext<'_>,
    global: &mut GlobalSettings,
    report: &mut Report,
) -> Authorization {
    let rules = Rules::new(has_user_names, context.is_hardened);
    let mut chain =
        SourceChain { config, context, acl_file, has_user_names, order: Vec::new(), rules, backends: Vec::new() };
    let mut rest = no_match(config, context);
    for source in sources(config) {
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
            source => rest = chain.add(&source, report).map_or_else(NoMatchPolicy::Unreadable, |()| rest),
        }
    }
    chain.finish(rest, global, report)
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

fn sources(config: &Node) -> Vec<Source<'_>> {
    let Some(list) = config.get("authorization.sources") else {
        return vec![Source::File(&config.place, DEFAULT_FILE)];
    };
    let Some(sources) = list.enabled_items("type") else { return vec![Source::Other(list)] };
    let source = |node| match Node::read(node, "type", Some) {
        // A source that applies only to some clients may hide the denials of later ones.
        Some(FILE) if node.get("precondition").is_none() || node.read_one_of("precondition", &[""]).is_some() => {
            Source::File(&node.place, node.read("path", Some).unwrap_or(DEFAULT_FILE))
        }
        name => name.and_then(Kind::parse).map_or(Source::Other(node), |kind| Source::Backend(node, kind)),
    };
    sources.into_iter().map(source).collect()
}

impl SourceChain<'_> {
    fn add(&mut self, source: &Source<'_>, report: &mut Report) -> Result<(), Remark> {
        match *source {
            // brokerd has one file, at one position.
            Source::File(place, _) if self.order.contains(&FILE) && self.order.last() != Some(&FILE) => {
                Err(Remark::at(place, "brokerd has only one source of this type, and denies what this one decides"))
            }
            Source::File(place, path) => self.add_file(place, path, report),
            Source::Backend(node, kind) if !self.order.contains(&kind.name()) => self.add_backend(node, kind, report),
            Source::Backend(node, _) | Source::Other(node) => {
                node.consume();
                let why = "EMQX has rules outside of acl.conf. brokerd denies what they decide, until you write them \
                           into acl.conf";
                Err(Remark::at(&node.place, why))
            }
        }
    }

    fn add_file(&mut self, place: &Location, path: &str, report: &mut Report) -> Result<(), Remark> {
        let path = self.acl_file.map_or_else(|| resolve(path, self.context.paths), Path::to_path_buf);
        let name = path.display().to_string();
        let unreadable =
            |why| Remark::at(place, format!("`{name}` {why}. brokerd denies everything. Name the file with --acl"));
        self.order.extend((!self.order.contains(&FILE)).then_some(FILE));
        self.rules.add(&read_text(&path).map_err(unreadable)?, &name)?;
        self.rules.translate_all(report)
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
        let Self { config, order, mut rules, backends, has_user_names, .. } = self;
        if backends.is_empty() {
            rules.finish(rest, report);
            return Authorization { rules, has_file: true, backends };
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
        Authorization { rules, has_file: order.contains(&FILE), backends }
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
