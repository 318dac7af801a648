//! The list of a node's counters. It depends on nothing, so that every crate can count.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

static OF_PROCESS: [AtomicU64; Counter::ALL.len()] = [const { AtomicU64::new(0) }; Counter::ALL.len()];

impl Counter {
    /// Counts rare events in code that has no access to its node's counters. All nodes of the process report them.
    pub fn count_in_process(self, events: u64) {
        OF_PROCESS[self as usize].fetch_add(events, Relaxed);
    }

    #[must_use]
    pub fn total_of_process(self) -> u64 {
        OF_PROCESS[self as usize].load(Relaxed)
    }
}

macro_rules! counters {
    ($($variant:ident = $name:literal: $help:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(usize)]
        pub enum Counter { $(#[doc = $name] $variant,)* }

        impl Counter {
            /// In the order of their numbers.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            #[must_use]
            pub const fn help(self) -> &'static str {
                match self { $(Self::$variant => $help,)* }
            }
        }
    };
}

counters! {
    BytesReceived = "bytes.received": "Bytes received from clients",
    BytesSent = "bytes.sent": "Bytes sent to clients",
    PacketsReceived = "packets.received": "MQTT packets received from clients",
    PacketsSent = "packets.sent": "MQTT packets sent to clients",
    ConnectReceived = "packets.connect.received": "CONNECT packets received",
    ConnackSent = "packets.connack.sent": "CONNACK packets sent",
    ConnackError = "packets.connack.error": "CONNACK packets that refused a client",
    ConnackAuthError = "packets.connack.auth_error":
        "CONNACK packets that refused a client because of its user name, password or permissions",
    PublishReceived = "packets.publish.received": "PUBLISH packets received from clients",
    PublishSent = "packets.publish.sent": "PUBLISH packets sent to clients",
    PublishError = "packets.publish.error": "Invalid messages received from other nodes",
    PublishAuthError = "packets.publish.auth_error": "PUBLISH packets to a topic that the client may not publish to",
    PubackReceived = "packets.puback.received": "PUBACK packets received from clients",
    PubackSent = "packets.puback.sent": "PUBACK packets sent to clients",
    PubackMissed = "packets.puback.missed": "PUBACK packets for an unknown or already acknowledged message",
    PubrecReceived = "packets.pubrec.received": "PUBREC packets received from clients",
    PubrecSent = "packets.pubrec.sent": "PUBREC packets sent to clients",
    PubrecMissed = "packets.pubrec.missed": "PUBREC packets for an unknown or already acknowledged message",
    PubrelReceived = "packets.pubrel.received": "PUBREL packets received from clients",
    PubrelSent = "packets.pubrel.sent": "PUBREL packets sent to clients",
    PubrelMissed = "packets.pubrel.missed": "PUBREL packets for a packet identifier that is not in use",
    PubcompReceived = "packets.pubcomp.received": "PUBCOMP packets received from clients",
    PubcompSent = "packets.pubcomp.sent": "PUBCOMP packets sent to clients",
    PubcompMissed = "packets.pubcomp.missed": "PUBCOMP packets for an unknown or already acknowledged message",
    SubscribeReceived = "packets.subscribe.received": "SUBSCRIBE packets received",
    SubscribeAuthError = "packets.subscribe.auth_error":
        "Topic filters refused because the client may not subscribe to them",
    SubackSent = "packets.suback.sent": "SUBACK packets sent",
    ExclusiveRefused = "subscriptions.exclusive.refused":
        "Exclusive subscriptions refused because another client holds the filter",
    ExclusiveLost = "subscriptions.exclusive.lost":
        "Exclusive subscriptions removed because another node granted the filter to a later client",
    UnsubscribeReceived = "packets.unsubscribe.received": "UNSUBSCRIBE packets received",
    UnsubackSent = "packets.unsuback.sent": "UNSUBACK packets sent",
    PingreqReceived = "packets.pingreq.received": "PINGREQ packets received",
    PingrespSent = "packets.pingresp.sent": "PINGRESP packets sent",
    DisconnectReceived = "packets.disconnect.received": "DISCONNECT packets received from clients",
    DisconnectSent = "packets.disconnect.sent": "DISCONNECT packets sent to clients",
    AuthReceived = "packets.auth.received": "AUTH packets received from clients",
    AuthSent = "packets.auth.sent": "AUTH packets sent to clients",
    MessagesReceived = "messages.received": "Messages published by clients",
    MessagesSent = "messages.sent": "Messages sent to clients",
    PayloadReceived = "messages.received.bytes": "Payload bytes of messages published by clients",
    PayloadSent = "messages.sent.bytes": "Payload bytes of messages sent to clients",
    MessagesQos0Received = "messages.qos0.received": "Messages published by clients at QoS 0",
    MessagesQos0Sent = "messages.qos0.sent": "Messages sent to clients at QoS 0",
    MessagesQos1Received = "messages.qos1.received": "Messages published by clients at QoS 1",
    MessagesQos1Sent = "messages.qos1.sent": "Messages sent to clients at QoS 1",
    MessagesQos2Received = "messages.qos2.received": "Messages published by clients at QoS 2",
    MessagesQos2Sent = "messages.qos2.sent": "Messages sent to clients at QoS 2",
    MessagesPublish = "messages.publish": "Messages published by clients, same as messages.received",
    MessagesDelivered = "messages.delivered": "Messages sent to clients, same as messages.sent",
    MessagesAcked = "messages.acked": "Messages acknowledged by clients",
    MessagesForward = "messages.forward": "Messages queued for other nodes",
    MessagesAway = "messages.away": "Messages queued for other nodes while they were down",
    MessagesForwardReceived = "messages.forward.received": "Messages received from other nodes",
    MessagesForwardAcked = "messages.forward.acked": "Messages acknowledged by other nodes",
    MessagesRetained = "messages.retained": "Messages published by clients with the RETAIN flag",
    RetainedFull = "messages.retained.full":
        "Messages that a limit kept from being retained: raise persistence.max_retained, max_retained_bytes or max_retained_payload",
    RetainedUnbelieved = "messages.retained.unbelieved":
        "Retained messages dropped because another node's clock is too far ahead: correct the clocks",
    RetainedSent = "cluster.retained.sent": "Retained messages sent to nodes that lacked them",
    RetainedReceived = "cluster.retained.received": "Retained messages fetched from other nodes",
    RetainedBuried = "cluster.retained.buried": "Retained messages removed because other nodes had deleted them",
    MessagesDelayed = "messages.delayed": "Messages delayed with $delayed",
    MessagesDropped = "messages.dropped": "Messages dropped before they reached any subscriber, for any reason",
    DroppedNoSubscribers = "messages.dropped.no_subscribers": "Messages without a subscriber",
    StoreRefused = "messages.dropped.not_kept": "Messages that the store refused or had no space for",
    QueueRefused = "messages.dropped.refused": "Messages refused because a queue was full",
    DroppedRejected = "messages.dropped.rejected": "Messages refused by a rule with the action reject",
    RulesMatched = "rules.matched": "Runs of rules, for messages and events that their FROM names",
    RulesFailed = "rules.failed": "Runs of rules that failed",
    RulesOutputs = "rules.outputs": "Messages that rules have republished or queued for bridges",
    RulesOutputsDropped = "rules.outputs.dropped": "Outputs of rules that were refused, for lack of space or of a majority",
    RulesDeferred = "rules.deferred": "Times that a client's packets waited for the next turn, because its rules took 25,000 steps",
    PresenceEvents = "messages.presence": "Client events published under $presence",
    LateEvents = "messages.presence.late": "Copies of client events dropped because they were late or repeated",
    StoreLost = "delivery.dropped.not_found": "Queued messages missing from the store",
    DroppedDelayedFull = "messages.dropped.delayed_full":
        "$delayed messages dropped because mqtt.max_delayed or max_delayed_bytes was reached",
    SharedRedispatched = "messages.shared.redispatched": "Shared subscription messages redispatched to another group member",
    DroppedPeerQueueFull = "messages.dropped.peer_queue_full":
        "QoS 0 messages dropped because the queue to another node was full: the link or the node is slow",
    DroppedPeerDown = "messages.dropped.peer_down":
        "Messages for a down node that were dropped because its sessions were in memory, it did not come back, its store was offline, or `cluster.offline_queue` was full",
    DeliveryDropped = "delivery.dropped": "Deliveries dropped, for any reason",
    DeliveryDroppedNoLocal = "delivery.dropped.no_local":
        "Deliveries skipped because the publisher itself subscribed with No Local",
    DeliveryDroppedTooLarge = "delivery.dropped.too_large":
        "Deliveries dropped because the client does not accept packets of that size",
    DeliveryDroppedControlCharacter = "delivery.dropped.control_character":
        "Deliveries dropped because the topic has a control character: see `mqtt.forward_control_characters`",
    DeliveryPropertiesOmitted = "delivery.properties_omitted":
        "Deliveries from which properties containing a control character were removed: see `mqtt.forward_control_characters`",
    DeliveryDroppedQos0 = "delivery.dropped.qos0_msg": "QoS 0 deliveries dropped because the client was offline or slow",
    DeliveryDroppedQueueFull = "delivery.dropped.queue_full":
        "Deliveries dropped because the queue of an offline or slow client was full",
    DeliveryDroppedExpired = "delivery.dropped.expired": "Deliveries dropped because the message had expired",
    DeliveryDroppedForbidden = "delivery.dropped.forbidden":
        "Queued messages dropped because the client lost access to their topic",
    DroppedSuperseded = "delivery.dropped.superseded":
        "Queued messages lost because another node had replaced their session",
    ClientConnected = "client.connected": "Connections accepted",
    ClientDisconnected = "client.disconnected": "Connections closed",
    ClientSentAway = "client.sent_away": "Clients redirected to another node by a drain or a rebalance",
    SessionCreated = "session.created": "Sessions created",
    SessionResumed = "session.resumed": "Sessions resumed by their clients",
    SessionRestored = "session.restored": "Sessions loaded from the store at startup",
    SessionAdopted = "session.adopted": "Sessions taken over from a failed node",
    SessionMoved = "session.moved": "Sessions moved to another node with their clients",
    MovedInPartition = "session.moved_in_partition":
        "Sessions that left this node during a network partition, and get the messages of the other side afterwards",
    SessionFollowed = "session.followed": "Sessions received from another node with their clients",
    TakeoverFailed = "session.takeover.failed": "Sessions that another node did not hand over completely or in time",
    DuplicateFilterFull = "session.duplicate_filter.full":
        "Messages that a migrated session could not record in its duplicate filter and may therefore receive twice",
    LateMessagesMissed = "session.late_messages.missed":
        "Moved sessions that may have missed messages from another node, because it did not answer in time, or too many sessions were waiting for it",
    NoQuorumRefused = "session.no_quorum.refused":
        "Clients refused because their persistent session may be on a node that cannot be reached",
    BusyRefused = "session.busy.refused":
        "Clients with persistent sessions refused because they waited behind others for `mqtt.connect_timeout`",
    PauseClosed = "client.closed_after_pause": "Connections closed without reading their pending data because this node was suspended",
    SessionFenced = "session.fenced": "Sessions ended because the store assigns them to another node",
    MessagesRelayed = "messages.relayed": "Messages forwarded to the node that now owns the session",
    SessionTakenover = "session.takenover": "Connections closed because a new connection used the same client id (session takeover)",
    SessionDiscarded = "session.discarded": "Sessions discarded by Clean Start or by an operator",
    SessionTerminated = "session.terminated": "Sessions that expired, ended on disconnect, or were evicted",
    ClientsBanned = "client.banned": "Clients refused because of a ban: see `brokerctl banned list`",
    ClientAuthenticate = "client.authenticate": "Authentication attempts",
    ClientAuthAnonymous = "client.auth.anonymous": "Clients accepted without a user name",
    ClientAuthorize = "client.authorize": "Authorization checks for publishing and subscribing",
    AuthenticationSuccess = "authentication.success": "Clients authenticated successfully, including anonymous ones",
    AuthenticationAnonymous = "authentication.success.anonymous":
        "Clients accepted without a user name, part of authentication.success",
    AuthenticationFailure = "authentication.failure": "Clients refused for a wrong user name, password or certificate",
    AuthenticationThrottled = "authentication.throttled": "Clients temporarily refused after too many wrong passwords",
    AuthenticationBusy = "authentication.busy":
        "Clients refused because too many password checks were queued (auth.hash_queue) or an authentication source was unavailable",
    AuthorizationAllow = "authorization.allow": "Publish and subscribe requests allowed by the rules",
    AuthorizationDeny = "authorization.deny": "Publish and subscribe requests denied by the rules",
    AuthorizationAsked = "authorization.cache_miss": "Questions for an external source of permissions",
    AuthorizationErrors = "authorization.errors":
        "Questions that an external source of permissions has not answered, or not clearly",
    AuthorizationRevoked = "authorization.subscriptions_revoked":
        "Subscriptions suspended or removed because the client lost permission for them",
    ProtocolErrors = "client.protocol_errors": "Connections closed because the client violated the protocol",
    WillsDropped = "client.wills.dropped": "Bridges' will messages dropped because their topic is under $SYS, where only the broker may publish",
    PartialDropped = "client.partial_packets.dropped":
        "Connections closed because incomplete packets exceeded mqtt.max_partial_bytes",
    ClientPaced = "client.over_rate": "Times a client was throttled by its own rate limit",
    ListenerPaced = "listener.over_rate": "Times a client was throttled by its listener's aggregate rate limit",
    ClientsShed = "overload.clients_refused": "Clients refused because the node was low on memory",
    PublishersHeld = "overload.publishers_held": "Times a publisher was throttled because the node was low on memory",
    SubscriptionsShed = "overload.subscriptions_refused": "Subscriptions refused because the node was low on memory",
    AcceptRefused = "listener.refused": "Connections to admin.listen refused because there were too many",
    DescriptorsRefused = "listener.refused.descriptors":
        "Connections closed because the process had too many open files: raise its limit",
    ProxyRefused = "listener.proxy.refused": "Connections without a valid PROXY header",
    TlsFull = "listener.tls.full": "Full TLS handshakes",
    TlsResumed = "listener.tls.resumed": "TLS handshakes that resumed an earlier session",
    TlsFailed = "listener.tls.failed": "Failed TLS handshakes",
    TlsRevoked = "listener.tls.revoked": "Connections closed because a reloaded revocation list names their certificate or its CA",
    TlsWaited = "listener.tls.waited": "TLS handshakes that had to wait for others to finish",
    TicketsOfPeers = "listener.tls.tickets.of_peers": "Accepted TLS tickets that were issued by other nodes",
    TicketsUnknown = "listener.tls.tickets.unknown": "TLS tickets encrypted with an unknown key",
    TicketsRefused = "listener.tls.tickets.refused": "TLS tickets refused as too old or issued by another listener",
    WebSocketRefused = "listener.websocket.refused":
        "HTTP requests that were not a valid upgrade to MQTT over WebSocket",
    SubackTimedOut = "cluster.suback.timed_out":
        "SUBACK packets sent before all nodes had confirmed the subscription: see cluster.subscribe_timeout",
    GossipRejected = "cluster.gossip.rejected": "Gossip datagrams dropped, for any reason",
    GossipStranger = "cluster.gossip.stranger": "Gossip datagrams encrypted with an unknown cluster secret",
    GossipReplayed = "cluster.gossip.replayed": "Gossip datagrams received twice or too late",
    DiscoveryLooks = "cluster.discovery.looks": "Attempts to discover other nodes",
    DiscoveryFailures = "cluster.discovery.failures": "Failed attempts to discover other nodes",
    PeerRefused = "cluster.peer.refused": "Links between nodes refused by either side: see the log for the reason",
    RowsSent = "cluster.rows.sent": "Route changes sent to other nodes",
    RowsReceived = "cluster.rows.received": "Route changes received from other nodes",
    Floods = "cluster.flooded": "Messages sent to nodes whose routes were not fully known",
    LeaseProlonged = "cluster.lease.prolonged":
        "Times this node extended its timeouts because it was overloaded: SUBACK packets may wait longer",
    PeerDown = "cluster.peer.down": "Times another node was declared down",
    PeerForgotten = "cluster.peer.forgotten": "Nodes removed with `brokerctl cluster force-leave`",
    LinkOpened = "cluster.link.opened": "Links to other nodes opened",
    LinkLost = "cluster.link.lost": "Links to other nodes lost",
    ClaimsGranted = "cluster.claims.granted": "Client id claims that this node granted as their coordinator",
    ClaimsTimedOut = "cluster.claims.timed_out": "Client id claims that timed out waiting for the coordinator",
    ClaimsRefused = "cluster.claims.refused": "Client id claims that were refused",
    ClaimsSearched = "cluster.claims.searched":
        "Cluster-wide lookups for the owner of a client id",
    ClaimsUnsent = "cluster.claims.unsent":
        "Requests about client ids that timed out behind earlier requests to the same node",
    ClaimsLeft = "cluster.claims.left":
        "Client id releases that did not reach the coordinator: corrected at the next CONNECT",
    DelayedAdopted = "messages.delayed.adopted": "Delayed messages taken over from a failed node",
    StoreSessionsExpired = "store.expired.sessions": "Sessions that expired in the store while no node owned them",
    StoreMessagesExpired = "store.expired.messages": "Messages that expired in the store while no node owned them",
    StoreLate = "store.late": "Client requests that timed out waiting for the store",
    StorePaused = "store.paused": "Times a publisher was paused because the store was lagging",
    StoreSkipped = "store.skipped": "QoS 1 messages that needed no write, because the subscriber acknowledged them within persistence.write_delay",
    OutboxFull = "cluster.outbox.full": "Messages that found an outbox full: their publisher was paused, they were refused for lack of disk space, or they were dropped for lack of a majority",
    CopiesDropped = "store.copies.dropped":
        "Replicas of other nodes' sessions deleted because they were unreadable or the disk was full",
    PublishersWaited = "delivery.publishers_waited": "Times publishers waited for a client whose queue was half full",
    WillsSent = "cluster.wills.sent": "Will messages published for clients of a failed node",
    WillsCancelled = "cluster.wills.cancelled": "Wills cancelled because the client reconnected in time",
    WillsRefused = "cluster.wills.refused": "Wills that other nodes could not replicate: see cluster.max_wills_bytes",
    DroppedRepeated = "messages.dropped.repeated": "Duplicate wills and delayed messages dropped",
    OtelExports = "otel.exports": "Exports accepted by the OpenTelemetry collector: see otel.endpoint",
    OtelFailures = "otel.exports.failed": "Exports that did not reach the OpenTelemetry collector or were rejected",
    OtelRejected = "otel.rejected": "Data points and spans rejected in partially successful exports: see the log for the reason",
    OtelDropped = "otel.spans.dropped":
        "Spans dropped because the buffer was full or the OpenTelemetry collector did not accept them",
    AuditLost = "audit.lost": "Changes missing from the audit log because the disk was full or did not respond",
    LogDropped = "log.dropped": "Log lines dropped because the log output was not consumed fast enough",
    ClosedWhileRateLimited = "client.closed_while_rate_limited":
        "Connections that ended while a rate limit had paused them, so that their last packets were not acknowledged",
    InputTruncated = "authorization.unread_input.truncated":
        "Connections that ended while waiting for a permission or a rate, and had sent more than the node reads at that point (up to 2 MiB)",
    AuthCacheEvicted = "authentication.cache.evicted":
        "Cached logins and permissions, including those for an outage, that were forgotten to make room: see `auth.cache_size`",
    LoginTooLarge = "authentication.login.too_large":
        "Wills and delayed messages that were stored without their client's login, because it exceeded 48 kB",
    TemplateValuesOmitted = "rules.template_values.omitted":
        "Values that were too large to be saved with the output of a rule, so that a changed template cannot use them",
    FanOutsFull = "delivery.fan_outs.full":
        "Times that a message went to many offline sessions in one commit, because a limit of its slices was reached",
    JobMovesRefused = "messages.shared.moves.refused":
        "Batches of a shared group that wait for another attempt, because the store of their new member refused them",
    JobMovesPostponed = "messages.shared.moves.postponed":
        "Batches of a shared group that had to wait for disk space or for a member before they could move",
    JobMovesFinished = "messages.shared.moves.finished":
        "Batches of a shared group that have left a member's queue or the outbox, for another member",
    StoreIndexFull = "store.sequence_index.full":
        "Times that the disk store forgot the queue positions of 900,000 sessions, and had to look them up again",
    ReadAheadFull = "store.read_ahead.full":
        "Replicas of suspected nodes that were too large to be read completely before their failover",
    WillsHeldForFailover = "cluster.wills.held_for_failover":
        "Copies of wills that were queued for the sessions of a failed node",
    RecentEntriesEvicted = "cluster.recent_entries.evicted":
        "Records of ended sessions, sent wills and events that a full table forgot, possibly within their 10 minutes",
    HistorySearchesRefused = "history.searches.refused":
        "Searches in a history that were refused because too many were running",
    BirthIndexFull = "history.birth_index.full":
        "Lookups of a Sparkplug birth that ended at the limit of the index, so that aliases may lack their names",
    JobCopiesRefused = "messages.shared.moves.unstored":
        "Messages that moved to a member with a clean session while the store was full or down, so that a crash would lose them",
    ExportRecordingsLost = "messages.shared.moves.unrecorded":
        "Passes of an export for which this node lacked copies of the messages that moved meanwhile",
    WillsTakenOver = "cluster.wills.taken_over":
        "Wills of other nodes' clients that a stopping or leaving node handed to this node",
    OverflowUnprotected = "store.overflow.unprotected":
        "Unwritten wills and events that a restart would not repeat, because the store was full or down",
    UnwrittenRows = "store.overflow.rows":
        "Changes of users, bans or rules that had to wait in memory, because the disk had refused them",
    HistoryDropped = "delivery.missed_by_history":
        "Messages that a history has missed, because they were too large or sessions needed the store or a queue",
    ClaimsPostponed = "cluster.claims.postponed":
        "Client id claims that have to be repeated after a failover, because a member had no link",
    DroppedPurged = "delivery.dropped.purged": "Messages that an operator has purged from the queue of a client",
    ConnectionLogEvicted = "client.connection_log.evicted":
        "Clients whose connects and disconnects the full connection log has forgotten",
    DroppedSessionEnded = "delivery.dropped.session_ended": "Messages that waited for a persistent session when it ended",
    SessionEvicted = "session.evicted":
        "Offline sessions that ended at persistence.max_offline_sessions, or because memory was short",
    DroppedControlCharacter = "messages.dropped.control_character":
        "Messages refused for a control character in their topic or a property: see `mqtt.forward_control_characters`",
}
