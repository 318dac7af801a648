//! The table of endpoints. Each asks the cluster and answers in EMQX's format.

mod acl_owner;
mod acl_rule;
mod admin_users;
mod alarms;
mod audit;
mod auth_metrics;
mod authenticator;
mod banned;
mod bridges;
mod certificates;
mod client_events;
mod client_queue;
mod clients;
mod configs;
mod configuration;
mod credentials;
mod dead_letters;
mod import;
mod keys;
mod listeners;
mod login;
mod message_history;
mod metrics;
mod monitor;
mod nodes;
mod openapi;
mod permissions;
mod precondition;
mod prometheus;
mod publish;
mod retained;
mod rule_engine;
mod rule_reference;
mod rule_tests;
mod sections;
mod settings;
mod status;
mod stubs;
mod subscribe;
mod subscriptions;
mod tenant_changes;
mod tenants;
mod time;
mod topic_tree;
mod users;

pub(super) use authenticator::ID as AUTHENTICATOR;
pub(super) use bridges::{Row as BridgeRow, rows as bridge_rows};
use brokerd_admin::grpc::Operation;
use hyper::Method;
pub(super) use login::renew;

use self::client_queue::{IN_FLIGHT, QUEUED};
use self::configs::CHANGE_PARAMS;
use self::sections::{BRIDGES, HISTORIES};
use super::routes::Route;
use super::{live, traces};

macro_rules! routes {
    ($($method:ident $path:literal $operation:ident $takes:expr => $run:path;)*) => {
        /// Every endpoint: method, path below `/api/v5`, operation, permitted parameters, and handler.
        pub(super) const ROUTES: &[Route] = &[$(Route {
            method: Method::$method,
            path: $path,
            operation: Operation::$operation,
            takes: $takes,
            run: |node, call| Box::pin($run(node, call)),
        },)*];
    };
}

routes! {
    GET    "/status"                            Probe              &["format"]            => status::status;
    GET    "/prometheus/stats"                  Probe              &["mode"]              => prometheus::scrape;
    GET    "/openapi.json"                      Probe              &[]                    => openapi::get;
    POST   "/login"                             LogIn              &[]                    => login::log_in;
    GET    "/login"                             ReadLogin          &[]                    => login::current_user;
    POST   "/logout"                            LogOut             &[]                    => login::log_out;

    GET    "/live"                              Read               &[]                    => live::stream;
    GET    "/trace"                             Inspect            traces::PARAMS         => traces::stream;
    GET    "/nodes"                             Read               &[]                    => nodes::list;
    GET    "/nodes/{}"                          Read               &[]                    => nodes::get;
    GET    "/nodes/{}/stats"                    Read               &[]                    => metrics::stats_of_node;
    GET    "/nodes/{}/metrics"                  Read               &[]                    => metrics::metrics_of_node;
    GET    "/stats"                             Read               &["aggregate"]         => metrics::stats;
    GET    "/metrics"                           Read               &["aggregate"]         => metrics::metrics;
    GET    "/monitor"                           Read               &["latest"]            => monitor::monitor;
    GET    "/monitor_current"                   Read               &[]                    => monitor::current_metrics;
    GET    "/history"                           Read               &["latest"]            => monitor::history;
    GET    "/alarms"                            Read               alarms::FILTERS        => alarms::list;
    GET    "/configuration"                     Read               &[]                    => configuration::get;
    GET    "/configs"                           Read               &["section", "cursor"] => configs::list;
    PUT    "/configs"                           ConfSet            CHANGE_PARAMS          => configs::put_many;
    GET    "/configs/{}"                        Read               &[]                    => configs::get;
    PUT    "/configs/{}"                        ConfSet            CHANGE_PARAMS          => configs::put;
    DELETE "/configs/{}"                        ConfUnset          CHANGE_PARAMS          => configs::remove;
    GET    "/configs/{}/versions"               Read               &[]                    => configs::versions;
    POST   "/configs/{}/rollback"               ConfRollback       CHANGE_PARAMS          => configs::roll_back;
    GET    "/audit"                             ReadAccess         audit::FILTERS         => audit::list;

    GET    "/clients"                           Read               clients::FILTERS       => clients::list;
    GET    "/clients/{}"                        Read               &["fields"]            => clients::get;
    DELETE "/clients/{}"                        ClientsKick        &[]                    => clients::kick;
    POST   "/clients/{}/disconnect"             ClientsDisconnect  &[]                    => clients::disconnect;
    POST   "/clients/kickout/bulk"              ClientsKick        &[]                    => clients::kick_many;
    GET    "/clients/{}/events"                 ReadCluster        &[]                    => client_events::get;
    GET    "/clients/{}/mqueue_messages"        Read               client_queue::PARAMS   => client_queue::list::<QUEUED>;
    DELETE "/clients/{}/mqueue_messages"        ClientsPurge       &[]                    => client_queue::purge;
    GET    "/clients/{}/inflight_messages"      Read               client_queue::PARAMS   => client_queue::list::<IN_FLIGHT>;
    GET    "/clients/{}/subscriptions"          Read               &[]                    => subscriptions::for_client;
    POST   "/clients/{}/subscribe"              ClientsSubscribe   &[]                    => subscribe::subscribe;
    POST   "/clients/{}/subscribe/bulk"         ClientsSubscribe   &[]                    => subscribe::subscribe_many;
    POST   "/clients/{}/unsubscribe"            ClientsUnsubscribe &[]                    => subscribe::unsubscribe;
    POST   "/clients/{}/unsubscribe/bulk"       ClientsUnsubscribe &[]                    => subscribe::unsubscribe_many;
    GET    "/subscriptions"                     Read               subscriptions::FILTERS => subscriptions::list;
    GET    "/topics"                            Read               subscriptions::TOPIC_PARAMS => subscriptions::topics;
    GET    "/topics/{}"                         Read               &[]                    => subscriptions::topic;
    GET    "/message_histories"                 ReadCluster        &[]                    => message_history::list;
    POST   "/message_histories"                 HistoriesAdd       CHANGE_PARAMS          => sections::add::<HISTORIES>;
    GET    "/message_histories/{}"              Read               &[]                    => sections::get::<HISTORIES>;
    PUT    "/message_histories/{}"              ConfSet            CHANGE_PARAMS          => sections::put::<HISTORIES>;
    DELETE "/message_histories/{}"              HistoriesDelete    CHANGE_PARAMS          => sections::delete::<HISTORIES>;
    GET    "/message_history"                   SearchHistory      message_history::PARAMETERS => message_history::search;
    POST   "/message_history/replay"            HistoryReplay      message_history::REPLAY_PARAMETERS => message_history::replay;
    GET    "/topic_samples"                     ReadPayloads       &["watch", "topic", "end"] => topic_tree::samples;

    POST   "/publish"                           Publish            &[]                    => publish::publish_single;
    POST   "/publish/bulk"                      Publish            &[]                    => publish::bulk;
    GET    "/mqtt/retainer/messages"            Read               retained::FILTERS      => retained::list;
    DELETE "/mqtt/retainer/messages"            RetainerClean      &["topic"]             => retained::remove_all;
    GET    "/mqtt/retainer/tree"                ReadPayloads       &["prefix", "from"]    => topic_tree::retained;
    GET    "/mqtt/retainer/message/{}"          ReadPayloads       &[]                    => retained::get;
    DELETE "/mqtt/retainer/message/{}"          RetainerClean      &[]                    => retained::remove;

    GET    "/listeners"                         Read               &["type"]              => listeners::list;
    GET    "/listeners/{}"                      Read               &[]                    => listeners::get;
    POST   "/listeners/{}/{}"                   ListenersRestart   &[]                    => listeners::start_or_stop;

    GET    "/tenants"                           ReadCluster        tenants::FILTERS       => tenants::list;
    GET    "/tenants/{}"                        ReadCluster        &[]                    => tenants::get;
    POST   "/tenants"                           TenantsAdd         CHANGE_PARAMS          => tenant_changes::add;
    PUT    "/tenants/{}"                        ConfSet            CHANGE_PARAMS          => tenant_changes::put;
    DELETE "/tenants/{}"                        TenantsDelete      tenant_changes::DELETE_PARAMS => tenant_changes::delete;
    GET    "/tenants/{}/deletion"               ReadCluster        &[]                    => tenant_changes::deletion;

    GET    "/certificates"                      Read               &[]                    => certificates::list;
    GET    "/authentication"                    Read               &[]                    => authenticator::list;
    POST   "/authentication"                    ConfigureAccess    &[]                    => authenticator::create;
    GET    "/authentication/{}"                 Read               &[]                    => authenticator::get;
    PUT    "/authentication/{}"                 ConfigureAccess    &[]                    => authenticator::update;
    GET    "/authentication/{}/status"          Read               &[]                    => auth_metrics::authn;
    POST   "/authentication/{}/import_users"    UsersImport        &["type", "hash", "tenant"] => import::import;
    GET    "/authentication/{}/users"           ReadAccess         users::FILTERS         => users::list;
    POST   "/authentication/{}/users"           UsersAdd           &["tenant"]            => users::add;
    GET    "/authentication/{}/users/{}"        ReadAccess         &["tenant"]            => users::get;
    PUT    "/authentication/{}/users/{}"        UsersEdit          &["tenant"]            => users::update;
    DELETE "/authentication/{}/users/{}"        UsersDelete        &["tenant"]            => users::remove;
    GET    "/authentication/{}/users/{}/credentials" ReadAccess         &["tenant"]            => credentials::list;
    POST   "/authentication/{}/users/{}/credentials" UsersRotate        &["tenant"]            => credentials::rotate;
    DELETE "/authentication/{}/users/{}/credentials/{}" UsersRevoke        &["tenant"]            => credentials::revoke;
    GET    "/authorization/settings"            Read               &[]                    => settings::get;
    PUT    "/authorization/settings"            ConfigureAccess    &[]                    => settings::put;
    DELETE "/authorization/cache"               ConfigureAccess    &[]                    => settings::clear_cache;
    GET    "/authorization/sources"             Read               &[]                    => permissions::sources;
    POST   "/authorization/sources"             ConfigureAccess    &[]                    => permissions::add_source;
    GET    "/authorization/sources/{}"          Read               &[]                    => permissions::get_source;
    GET    "/authorization/sources/{}/status"   Read               &[]                    => auth_metrics::authz;
    GET    "/authorization/sources/{}/rules/{}" ReadAccess         permissions::FILTERS   => permissions::list;
    POST   "/authorization/sources/{}/rules/{}" AuthzRules         &["tenant"]            => permissions::add;
    DELETE "/authorization/sources/{}/rules/{}" AuthzRules         &[]                    => permissions::remove_all;
    GET    "/authorization/sources/{}/rules/{}/{}" ReadAccess         &["tenant"]            => permissions::get;
    PUT    "/authorization/sources/{}/rules/{}/{}" AuthzRules         &["tenant"]            => permissions::update;
    DELETE "/authorization/sources/{}/rules/{}/{}" AuthzRules         &["tenant"]            => permissions::remove;
    GET    "/banned"                            ReadBansByHttp     banned::FILTERS        => banned::list;
    POST   "/banned"                            BannedAdd          &[]                    => banned::add;
    DELETE "/banned"                            BannedDelete       &["tenant"]            => banned::remove_all;
    DELETE "/banned/{}/{}"                      BannedDelete       &["tenant"]            => banned::remove;
    GET    "/api_key"                           ReadSecrets        &[]                    => keys::list;
    POST   "/api_key"                           AdminsAdd          &[]                    => keys::add;
    GET    "/api_key/{}"                        ReadSecrets        &[]                    => keys::get;
    PUT    "/api_key/{}"                        AdminsEdit         &[]                    => keys::update;
    DELETE "/api_key/{}"                        AdminsDelete       &[]                    => keys::remove;

    GET    "/users"                             ReadSecrets        &[]                    => admin_users::list;
    POST   "/users"                             AdminsAdd          &[]                    => admin_users::add;
    PUT    "/users/{}"                          AdminsEdit         &[]                    => admin_users::update;
    DELETE "/users/{}"                          AdminsDelete       &[]                    => admin_users::remove;
    POST   "/users/{}/change_pwd"               ChangeOwnPassword  &[]                    => admin_users::change_password;

    GET    "/rules"                             Read               rule_engine::FILTERS   => rule_engine::list;
    POST   "/rules"                             RulesAdd           &[]                    => rule_engine::add;
    GET    "/rules/{}"                          Read               &[]                    => rule_engine::get;
    PUT    "/rules/{}"                          RulesUpdate        &[]                    => rule_engine::update;
    DELETE "/rules/{}"                          RulesDelete        &[]                    => rule_engine::remove;
    GET    "/rules/{}/metrics"                  Read               &[]                    => rule_engine::metrics;
    PUT    "/rules/{}/metrics/reset"            RulesReset         &[]                    => rule_engine::reset;
    GET    "/rule_reference"                    Read               &[]                    => rule_reference::get;
    POST   "/rule_test"                         Read               &["details"]           => rule_tests::test;
    POST   "/rule_try"                          RulesTry           &[]                    => rule_tests::try_live;

    GET    "/connectors"                        Read               &[]                    => stubs::empty_list;
    POST   "/connectors"                        BridgesAdd         &[]                    => stubs::refuse_bridge;
    GET    "/actions"                           Read               &[]                    => stubs::empty_list;
    POST   "/actions"                           BridgesAdd         &[]                    => stubs::refuse_bridge;
    GET    "/bridges"                           Read               &[]                    => bridges::list;
    GET    "/bridges/{}/metrics"                Read               &[]                    => bridges::metrics;
    POST   "/bridges"                           BridgesAdd         CHANGE_PARAMS          => sections::add::<BRIDGES>;
    GET    "/bridges/{}"                        Read               &[]                    => sections::get::<BRIDGES>;
    PUT    "/bridges/{}"                        ConfSet            CHANGE_PARAMS          => sections::put::<BRIDGES>;
    DELETE "/bridges/{}"                        BridgesDelete      CHANGE_PARAMS          => sections::delete::<BRIDGES>;
    POST   "/bridges_probe"                     BridgesProbe       &[]                    => sections::probe_bridge;
    GET    "/bridges/{}/rejected"               ReadPayloads       dead_letters::FILTERS  => dead_letters::list;
    GET    "/bridges/{}/rejected/{}"            ReadPayloads       &[]                    => dead_letters::get;
    POST   "/bridges/{}/rejected/retry"         BridgesRejectedRetry &[]                    => dead_letters::retry;
    POST   "/bridges/{}/rejected/drop"          BridgesRejectedDrop &[]                    => dead_letters::drop;
    GET    "/plugins"                           Read               &[]                    => stubs::empty_list;
    GET    "/gateways"                          Read               &[]                    => stubs::empty_list;
}
