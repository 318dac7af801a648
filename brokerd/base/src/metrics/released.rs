//! The released form of the counters. Programs match it exhaustively, so it never grows.

use counters::internal::Counter;

use super::Counters;

macro_rules! released {
    ($($variant:ident)*) => {
        /// The counters of version 0.4.0. [`super::Metrics::totals`] has the later ones too.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(usize)]
        pub enum Metric { $($variant,)* }

        /// The names, in the order of [`Metric`].
        pub const NAMES: &[&str] = &[$(Counter::$variant.name(),)*];

        $(const _: () = assert!(Metric::$variant as usize == Counter::$variant as usize);)*
    };
}

released! {
    BytesReceived BytesSent PacketsReceived PacketsSent ConnectReceived ConnackSent ConnackError ConnackAuthError
    PublishReceived PublishSent PublishError PublishAuthError PubackReceived PubackSent PubackMissed PubrecReceived
    PubrecSent PubrecMissed PubrelReceived PubrelSent PubrelMissed PubcompReceived PubcompSent PubcompMissed
    SubscribeReceived SubscribeAuthError SubackSent ExclusiveRefused ExclusiveLost UnsubscribeReceived UnsubackSent
    PingreqReceived PingrespSent DisconnectReceived DisconnectSent AuthReceived AuthSent MessagesReceived MessagesSent
    PayloadReceived PayloadSent MessagesQos0Received MessagesQos0Sent MessagesQos1Received MessagesQos1Sent
    MessagesQos2Received MessagesQos2Sent MessagesPublish MessagesDelivered MessagesAcked MessagesForward MessagesAway
    MessagesForwardReceived MessagesForwardAcked MessagesRetained RetainedFull RetainedUnbelieved RetainedSent
    RetainedReceived RetainedBuried MessagesDelayed MessagesDropped DroppedNoSubscribers StoreRefused QueueRefused
    DroppedRejected RulesMatched RulesFailed RulesOutputs RulesOutputsDropped RulesDeferred PresenceEvents LateEvents
    StoreLost DroppedDelayedFull SharedRedispatched DroppedPeerQueueFull DroppedPeerDown DeliveryDropped
    DeliveryDroppedNoLocal DeliveryDroppedTooLarge DeliveryDroppedControlCharacter DeliveryPropertiesOmitted
    DeliveryDroppedQos0 DeliveryDroppedQueueFull DeliveryDroppedExpired DeliveryDroppedForbidden DroppedSuperseded
    ClientConnected ClientDisconnected ClientSentAway SessionCreated SessionResumed SessionRestored SessionAdopted
    SessionMoved MovedInPartition SessionFollowed TakeoverFailed DuplicateFilterFull LateMessagesMissed NoQuorumRefused
    BusyRefused PauseClosed SessionFenced MessagesRelayed SessionTakenover SessionDiscarded SessionTerminated
    ClientsBanned ClientAuthenticate ClientAuthAnonymous ClientAuthorize AuthenticationSuccess AuthenticationAnonymous
    AuthenticationFailure AuthenticationThrottled AuthenticationBusy AuthorizationAllow AuthorizationDeny
    AuthorizationAsked AuthorizationErrors AuthorizationRevoked ProtocolErrors WillsDropped PartialDropped ClientPaced
    ListenerPaced ClientsShed PublishersHeld SubscriptionsShed AcceptRefused DescriptorsRefused ProxyRefused TlsFull
    TlsResumed TlsFailed TlsRevoked TlsWaited TicketsOfPeers TicketsUnknown TicketsRefused WebSocketRefused
    SubackTimedOut GossipRejected GossipStranger GossipReplayed DiscoveryLooks DiscoveryFailures PeerRefused RowsSent
    RowsReceived Floods LeaseProlonged PeerDown PeerForgotten LinkOpened LinkLost ClaimsGranted ClaimsTimedOut
    ClaimsRefused ClaimsSearched ClaimsUnsent ClaimsLeft DelayedAdopted StoreSessionsExpired StoreMessagesExpired
    StoreLate StorePaused StoreSkipped OutboxFull CopiesDropped PublishersWaited WillsSent WillsCancelled WillsRefused
    DroppedRepeated OtelExports OtelFailures OtelRejected OtelDropped AuditLost LogDropped
}

impl Counters {
    /// Each block has one writing thread.
    #[inline]
    pub fn add(&self, metric: Metric, n: u64) {
        self.count_many(Counter::ALL[metric as usize], n);
    }

    #[inline]
    pub fn inc(&self, metric: Metric) {
        self.add(metric, 1);
    }

    #[inline]
    pub fn get(&self, metric: Metric) -> u64 {
        self.value(Counter::ALL[metric as usize])
    }
}
