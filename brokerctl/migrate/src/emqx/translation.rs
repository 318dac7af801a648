//! Runs the translations of all sections, in the order in which they depend on each other.

use super::super::global::GlobalSettings;
use super::super::listener::Listener;
use super::super::plan::MigrationPlan;
use super::super::report::Report;
use super::super::security::{Security, UserImport};
use super::authentication::Authentication;
use super::authorization::{self, Authorization, RuleFiles};
use super::context::EmqxContext;
use super::later_features::{self, Translation};
use super::node::Node;
use super::proxies::AddressUse;
use super::scopes::Scopes;
use super::subjects::{InstallationFacts, NameUse};
use super::{bans, cluster, integration, listeners, namespaces, zones};

const SESSION_OWNER_NOTE: &str =
    "brokerd refuses a client while another user has a session of its client id. In EMQX, it takes that session over";

const CLAIMED_NAME_NOTE: &str = "no login proves the user names in the rules, so any client can claim one, as in EMQX. \
                                 The rules use the attribute `claimed_username`, which is the name in the CONNECT";

/// Also returns the text of the ACL file, and the number of rules, if there is such a file.
pub(super) fn translate(
    config: &Node,
    files: RuleFiles<'_>,
    context: &EmqxContext<'_>,
    mut report: Report,
) -> (MigrationPlan, Option<(String, usize)>) {
    let authentication = Authentication::read(config, context, &mut report);
    let mut common = GlobalSettings::without_byte_limit();
    let scopes = Scopes::read(config, &authentication, &mut common);
    let (has_user_names, has_tenants) = (authentication.has_user_names(), scopes.has_tenants());
    let facts = InstallationFacts {
        has_user_names,
        has_claimed_names: authentication.is_off() && scopes.can_add_claimed_name(),
        has_tenants,
        is_hardened: context.is_hardened,
        all_has_dollar_topics: context.releases.iter().all(|releases| releases.allow_dollar_topics_to_all()),
        is_in_container: context.is_in_container,
    };
    let may_lack_namespaces = files.may_lack_namespaces && scopes.may_have_namespaces(&authentication);
    let files = RuleFiles { may_lack_namespaces, ..files };
    let authorization = authorization::read(config, files, &authentication, facts, context, &mut common, &mut report);
    let uses_claimed_names = authorization.rules.uses_claimed_names();
    scopes.write_attributes(uses_claimed_names, &mut common);
    if uses_claimed_names {
        common.set("authz", "trust_username", true); // a denial must still see the name after users are added
        report.note(config.place_of("authorization"), CLAIMED_NAME_NOTE);
    }
    let addresses = AddressUse::find(config, &authorization.rules, files.archive);
    let reader = listeners::Reader { config, context, authentication: &authentication, scopes: &scopes, addresses };
    let mut listeners = reader.read(&mut report);
    common.needs_lower_case_hashes = authentication.needs_lower_case_hashes;
    if authentication.has_external_sources() {
        common.set("authz", "trust_login", true);
    }
    let (names, uses_client_ids) = use_of_names(config, &authentication, &authorization, &scopes, &listeners);
    let translation =
        Translation { logins: &authentication, permissions: &authorization, has_base_file: context.has_base_file };
    let later_features = later_features::check(&translation, context, &config.place, &mut report);
    let Authorization { rules, has_file, needs_import, backends, .. } = authorization;
    let import = authentication.database.as_ref().map(|database| {
        report.warn(database.place, database.import_hint(files.archive, needs_import));
        report.note(database.place, SESSION_OWNER_NOTE);
        UserImport { place: database.place.clone(), file: None }
    });
    let has_cluster = cluster::read(config, &mut common, &mut report);
    let integration::Integration { sections, mut closed } = integration::read(config, context.paths, &mut report);
    closed.extend(later_features);
    closed.extend(namespaces::check_users(&authentication, files, &scopes));
    closed.extend(scopes.check_tenants(uses_client_ids, import.is_some(), &mut report));
    closed.extend(bans::read(files.archive, &authentication, &config.place, &mut common, &mut report));
    let global = zones::resolve(config, &mut listeners, &common, import.is_some(), &mut report);
    let mut listeners: Vec<_> = listeners.into_iter().map(|(listener, _)| listener).collect();
    listeners.iter_mut().for_each(|listener| listener.closed.extend(closed.iter().cloned()));
    report.lost.extend(closed);
    let sources = authentication.default_sources().to_vec();
    let sections = authentication.finish(names, &mut report).into_iter().chain(backends).chain(sections).collect();
    let security = Security { import, sources, ..Security::default() };
    let plan = MigrationPlan { listeners, bridges: Vec::new(), sections, global, security, has_cluster, report };
    (plan, has_file.then(|| rules.acl_file_text()))
}

/// How much depends on the user names of clients, and whether anything depends on their ids.
fn use_of_names(
    config: &Node,
    authentication: &Authentication<'_>,
    authorization: &Authorization,
    scopes: &Scopes<'_>,
    listeners: &[(Listener, String)],
) -> (NameUse, bool) {
    let uses = |placeholder| {
        authorization.backends_use(placeholder)
            || config.get("auto_subscribe").is_some_and(|it| it.mentions(placeholder))
    };
    let mounting = |placeholder: &'static str| {
        let all = listeners.iter().map(|(listener, _)| listener);
        all.filter(move |listener| listener.mountpoint.as_ref().is_some_and(|it| it.contains(placeholder)))
    };
    let mounts_token_names = mounting("${username}").any(|listener| authentication.accepts_tokens(listener));
    let names = if uses("${username}") || mounts_token_names || scopes.uses_user_names() {
        NameUse::Decisive
    } else {
        authorization.rules.name_use()
    };
    let uses_client_ids = uses("${clientid}")
        || mounting("${clientid}").next().is_some()
        || authentication.uses_client_ids()
        || authorization.rules.uses_client_ids();
    (names, uses_client_ids)
}
