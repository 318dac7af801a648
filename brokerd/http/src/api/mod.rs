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
use brokerd_admin::grpc::Need;
use hyper::Method;
pub(super) use login::renew;

use self::client_queue::{IN_FLIGHT, QUEUED};
use self::configs::CHANGE_PARAMS;
use self::sections::{BRIDGES, HISTORIES};
use super::routes::Route;
use super::{live, traces};

macro_rules! routes {
    ($($method:ident $path:literal $need:ident $takes:expr => $run:path;)*) => {
        /// Every endpoint: method, path below `/api/v5`, required permission, permitted parameters, and handler.
        pub(super) const ROUTES: &[Route] = &[$(Route {
            method: Method::$method,
            path: $path,
            need: Need::$need,
            takes: $takes,
            run: |node, call| Box::pin($run(node, call)),
        },)*];
    };
}

routes! {
    GET    "/status"                             Nothing &["format"]            => status::status;
    GET    "/prometheus/stats"                   Nothing &["mode"]              => prometheus::scrape;
    GET    "/openapi.json"                       Nothing &[]                    => openapi::get;
    POST   "/login"                              Nothing &[]                    => login::log_in;
    GET    "/login"                              Login   &[]                    => login::current_user;
    POST   "/logout"                             Login   &[]                    => login::log_out;

    GET    "/live"                               See     &[]                    => live::stream;
    GET    "/trace"                              Operate traces::PARAMS           => traces::stream;
    GET    "/nodes"                              See     &[]                    => nodes::list;
    GET    "/nodes/{}"                           See     &[]                    => nodes::get;
    GET    "/nodes/{}/stats"                     See     &[]                    => metrics::stats_of_node;
    GET    "/nodes/{}/metrics"                   See     &[]                    => metrics::metrics_of_node;
    GET    "/stats"                              See     &["aggregate"]         => metrics::stats;
    GET    "/metrics"                            See     &["aggregate"]         => metrics::metrics;
    GET    "/monitor"                            See     &["latest"]            => monitor::monitor;
    GET    "/monitor_current"                    See     &[]                    => monitor::current_metrics;
    GET    "/history"                            See     &["latest"]            => monitor::history;
    GET    "/alarms"                             See     alarms::FILTERS        => alarms::list;
    GET    "/configuration"                      See     &[]                    => configuration::get;
    GET    "/configs"                            See     &["section", "cursor"] => configs::list;
    PUT    "/configs"                            Govern  CHANGE_PARAMS          => configs::put_many;
    GET    "/configs/{}"                         See     &[]                    => configs::get;
    PUT    "/configs/{}"                         Govern  CHANGE_PARAMS          => configs::put;
    DELETE "/configs/{}"                         Govern  CHANGE_PARAMS          => configs::remove;
    GET    "/configs/{}/versions"                See     &[]                    => configs::versions;
    POST   "/configs/{}/rollback"                Govern  CHANGE_PARAMS          => configs::roll_back;
    GET    "/audit"                              Secure  audit::FILTERS         => audit::list;

    GET    "/clients"                            See     clients::FILTERS       => clients::list;
    GET    "/clients/{}"                         See     &["fields"]            => clients::get;
    DELETE "/clients/{}"                         Operate &[]                    => clients::kick;
    POST   "/clients/{}/disconnect"              Operate &[]                    => clients::disconnect;
    POST   "/clients/kickout/bulk"               Operate &[]                    => clients::kick_many;
    GET    "/clients/{}/events"                  See     &[]                    => client_events::get;
    GET    "/clients/{}/mqueue_messages"         See     client_queue::PARAMS   => client_queue::list::<QUEUED>;
    DELETE "/clients/{}/mqueue_messages"         Operate &[]                    => client_queue::purge;
    GET    "/clients/{}/inflight_messages"       See     client_queue::PARAMS   => client_queue::list::<IN_FLIGHT>;
    GET    "/clients/{}/subscriptions"           See     &[]                    => subscriptions::for_client;
    POST   "/clients/{}/subscribe"               Operate &[]                    => subscribe::subscribe;
    POST   "/clients/{}/subscribe/bulk"          Operate &[]                    => subscribe::subscribe_many;
    POST   "/clients/{}/unsubscribe"             Operate &[]                    => subscribe::unsubscribe;
    POST   "/clients/{}/unsubscribe/bulk"        Operate &[]                    => subscribe::unsubscribe_many;
    GET    "/subscriptions"                      See     subscriptions::FILTERS => subscriptions::list;
    GET    "/topics"                             See     subscriptions::TOPIC_PARAMS  => subscriptions::topics;
    GET    "/topics/{}"                          See     &[]                    => subscriptions::topic;
    GET    "/message_histories"                  See     &[]                    => message_history::list;
    POST   "/message_histories"                  Govern  CHANGE_PARAMS          => sections::add::<HISTORIES>;
    GET    "/message_histories/{}"               See     &[]                    => sections::get::<HISTORIES>;
    PUT    "/message_histories/{}"               Govern  CHANGE_PARAMS          => sections::put::<HISTORIES>;
    DELETE "/message_histories/{}"               Govern  CHANGE_PARAMS          => sections::delete::<HISTORIES>;
    GET    "/message_history"                    Operate message_history::PARAMETERS => message_history::search;
    GET    "/topic_samples"                      Operate &["watch", "topic", "end"] => topic_tree::samples;

    POST   "/publish"                            Publish &[]                    => publish::publish_single;
    POST   "/publish/bulk"                       Publish &[]                    => publish::bulk;
    GET    "/mqtt/retainer/messages"             See     retained::FILTERS      => retained::list;
    DELETE "/mqtt/retainer/messages"             Operate &["topic"]             => retained::remove_all;
    GET    "/mqtt/retainer/tree"                 Operate &["prefix", "from"]    => topic_tree::retained;
    GET    "/mqtt/retainer/message/{}"           Operate &[]                    => retained::get;
    DELETE "/mqtt/retainer/message/{}"           Operate &[]                    => retained::remove;

    GET    "/listeners"                          See     &["type"]              => listeners::list;
    GET    "/listeners/{}"                       See     &[]                    => listeners::get;
    POST   "/listeners/{}/{}"                    Operate &[]                    => listeners::start_or_stop;

    GET    "/tenants"                            See     tenants::FILTERS       => tenants::list;
    GET    "/tenants/{}"                         See     &[]                    => tenants::get;
    POST   "/tenants"                            Govern  CHANGE_PARAMS          => tenant_changes::add;
    PUT    "/tenants/{}"                         Govern  CHANGE_PARAMS          => tenant_changes::put;
    DELETE "/tenants/{}"                         Govern  tenant_changes::DELETE_PARAMS => tenant_changes::delete;
    GET    "/tenants/{}/deletion"                See     &[]                    => tenant_changes::deletion;

    GET    "/certificates"                       See     &[]                    => certificates::list;
    GET    "/authentication"                     See     &[]                    => authenticator::list;
    POST   "/authentication"                     Secure  &[]                    => authenticator::create;
    GET    "/authentication/{}"                  See     &[]                    => authenticator::get;
    PUT    "/authentication/{}"                  Secure  &[]                    => authenticator::update;
    GET    "/authentication/{}/status"           See     &[]                    => auth_metrics::authn;
    POST   "/authentication/{}/import_users"     Secure  &["type", "hash", "tenant"] => import::import;
    GET    "/authentication/{}/users"            Secure  users::FILTERS         => users::list;
    POST   "/authentication/{}/users"            Secure  &["tenant"]            => users::add;
    GET    "/authentication/{}/users/{}"         Secure  &["tenant"]            => users::get;
    PUT    "/authentication/{}/users/{}"         Secure  &["tenant"]            => users::update;
    DELETE "/authentication/{}/users/{}"         Secure  &["tenant"]            => users::remove;
    GET    "/authentication/{}/users/{}/credentials"      Secure &["tenant"]    => credentials::list;
    POST   "/authentication/{}/users/{}/credentials"      Secure &["tenant"]    => credentials::rotate;
    DELETE "/authentication/{}/users/{}/credentials/{}"   Secure &["tenant"]    => credentials::revoke;
    GET    "/authorization/settings"             See     &[]                    => settings::get;
    PUT    "/authorization/settings"             Secure  &[]                    => settings::put;
    DELETE "/authorization/cache"                Secure  &[]                    => settings::clear_cache;
    GET    "/authorization/sources"              See     &[]                    => permissions::sources;
    POST   "/authorization/sources"              Secure  &[]                    => permissions::add_source;
    GET    "/authorization/sources/{}"           See     &[]                    => permissions::get_source;
    GET    "/authorization/sources/{}/status"    See     &[]                    => auth_metrics::authz;
    GET    "/authorization/sources/{}/rules/{}"  Secure  permissions::FILTERS   => permissions::list;
    POST   "/authorization/sources/{}/rules/{}"  Secure  &["tenant"]            => permissions::add;
    DELETE "/authorization/sources/{}/rules/{}"  Secure  &[]                    => permissions::remove_all;
    GET    "/authorization/sources/{}/rules/{}/{}" Secure &["tenant"]           => permissions::get;
    PUT    "/authorization/sources/{}/rules/{}/{}" Secure &["tenant"]           => permissions::update;
    DELETE "/authorization/sources/{}/rules/{}/{}" Secure &["tenant"]           => permissions::remove;
    GET    "/banned"                             See     banned::FILTERS        => banned::list;
    POST   "/banned"                             Secure  &[]                    => banned::add;
    DELETE "/banned"                             Secure  &["tenant"]            => banned::remove_all;
    DELETE "/banned/{}/{}"                       Secure  &["tenant"]            => banned::remove;
    GET    "/api_key"                            Govern  &[]                    => keys::list;
    POST   "/api_key"                            Govern  &[]                    => keys::add;
    GET    "/api_key/{}"                         Govern  &[]                    => keys::get;
    PUT    "/api_key/{}"                         Govern  &[]                    => keys::update;
    DELETE "/api_key/{}"                         Govern  &[]                    => keys::remove;

    GET    "/users"                              Govern  &[]                    => admin_users::list;
    POST   "/users"                              Govern  &[]                    => admin_users::add;
    PUT    "/users/{}"                           Govern  &[]                    => admin_users::update;
    DELETE "/users/{}"                           Govern  &[]                    => admin_users::remove;
    POST   "/users/{}/change_pwd"                Login   &[]                    => admin_users::change_password;

    GET    "/rules"                             See     rule_engine::FILTERS   => rule_engine::list;
    POST   "/rules"                             Govern  &[]                    => rule_engine::add;
    GET    "/rules/{}"                          See     &[]                    => rule_engine::get;
    PUT    "/rules/{}"                          Govern  &[]                    => rule_engine::update;
    DELETE "/rules/{}"                          Govern  &[]                    => rule_engine::remove;
    GET    "/rules/{}/metrics"                  See     &[]                    => rule_engine::metrics;
    PUT    "/rules/{}/metrics/reset"            Govern  &[]                    => rule_engine::reset;
    GET    "/rule_reference"                    See     &[]                    => rule_reference::get;
    POST   "/rule_test"                         See     &["details"]           => rule_tests::test;
    POST   "/rule_try"                          Govern  &[]                    => rule_tests::try_live;

    GET    "/connectors"                         See     &[]                    => stubs::empty_list;
    POST   "/connectors"                         Govern  &[]                    => stubs::refuse_bridge;
    GET    "/actions"                            See     &[]                    => stubs::empty_list;
    POST   "/actions"                            Govern  &[]                    => stubs::refuse_bridge;
    GET    "/bridges"                            See     &[]                    => bridges::list;
    GET    "/bridges/{}/metrics"                 See     &[]                    => bridges::metrics;
    POST   "/bridges"                            Govern  CHANGE_PARAMS          => sections::add::<BRIDGES>;
    GET    "/bridges/{}"                         See     &[]                    => sections::get::<BRIDGES>;
    PUT    "/bridges/{}"                         Govern  CHANGE_PARAMS          => sections::put::<BRIDGES>;
    DELETE "/bridges/{}"                         Govern  CHANGE_PARAMS          => sections::delete::<BRIDGES>;
    POST   "/bridges_probe"                      Govern  &[]                    => sections::probe_bridge;
    GET    "/bridges/{}/rejected"                Operate dead_letters::FILTERS  => dead_letters::list;
    GET    "/bridges/{}/rejected/{}"             Operate &[]                    => dead_letters::get;
    POST   "/bridges/{}/rejected/retry"          Operate &[]                    => dead_letters::retry;
    POST   "/bridges/{}/rejected/drop"           Operate &[]                    => dead_letters::drop;
    GET    "/plugins"                            See     &[]                    => stubs::empty_list;
    GET    "/gateways"                           See     &[]                    => stubs::empty_list;
}
