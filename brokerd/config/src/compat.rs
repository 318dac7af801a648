//! Paths and names of released versions. New code uses the items as they are declared.

pub mod config {
    pub use crate::{
        Admin, Auth, AuthBackend, AuthBody, AuthHttp, AuthLogin, AuthService, AuthTarget, Authenticator, Authorizer,
        Authz, AutoSubscribe, Backend, BackendKind, BackendRole, Bind, Bridge, BridgeAddress, BridgeTopic, Change,
        ClientQueue, Cluster, Collector, Commit, Config, DEFAULT_BRIDGE_QUEUE, DefaultPriority, DenyAction, Discovery,
        Disk, Dns, DnsRecord, EVENT_BRIDGE, Effect, Endpoint, Etcd, FileText, FlappingDetect, HIDDEN_EVENTS,
        HashDigest, Health, Http, Jwt, Keys, Kind, Kubernetes, LOG_FILTERS, Listen, Listener, Listeners, Log,
        LogFormat, Machine, Mqtt, Network, NoMatch, Node, OnDown, Otel, OwnTls, PasswordHash, Persistence, Plan,
        Problem, Protocol, QueuePriority, Rates, Redis, Rewrite, RewriteAction, Running, Sasl, Secret, Setting,
        SharedStrategy, Side, Source, Sources, SqlServer, SqlTls, Sys, Target, Tls, Url, WhenFull, bridge_header,
        has_foreign_value, is_log_filter, load, printable, read_headers, settings, sinks, unavailable,
    };
}
