//! Handles a new socket up to its CONNECT: decodes it, authenticates the client, and finds the session's worker. One
//! deadline applies to all steps. Never touches a session, because the client is not authenticated yet.

use std::sync::Arc;

use brokerd_access::auth::{
    Action, Authenticated, CacheView, Check, Credentials, Denied, Identity, Mechanism, Policy, Principal, Verdict,
};
use brokerd_base::metrics::Counter;
use mqtt::codec::{Limits, Recipient, Violation};
use mqtt::session::{Negotiated, ServerLimits, Will, negotiate};
use mqtt::{Message, ReasonCode, codec};
use tokio::time::{Instant, timeout_at};

use crate::listener::Connected;
use crate::transport::Transport;
use crate::worker::connect::authenticate::AuthExchange;
use crate::worker::connect::common_name::CommonName;
use crate::worker::connect::refuse::refuse;
use crate::worker::connect::transport_layers::set_up_layers;
use crate::worker::connect::{admission, attach, authenticate};
use crate::worker::handle::ShardHandle;
use crate::worker::mailbox::command::Task;
use crate::worker::mailbox::new_connections::{AcceptedSocket, AuthenticatedClient, ClientHandover};
use crate::worker::parts::client_log::refusal::Refusal;
use crate::worker::parts::client_log::{ClientInfo, REFUSED, WILL_DENIED, limit_texts};
use crate::worker::parts::intake::PreConnectMemory;
use crate::worker::sessions::access::{cert_chain, connection_info};
use crate::worker::settings::rewrite::ClientNames;
use crate::worker::shard::Shard;

/// A login that takes less time is not checked for a closed socket, because no client gives up this soon.
const SLOW_LOGIN: std::time::Duration = std::time::Duration::from_millis(100);
const THROTTLED: &str = "too many wrong passwords: it must wait for up to 30 s";

/// Reads the CONNECT, authenticates the client, and passes the connection on. An error ends only this connection.
pub(crate) async fn handle_connection(shard: ShardHandle, mut accepted: AcceptedSocket) {
    drop(accepted.permit.take());
    let cutting = accepted.connected.cutting();
    let pre_connect_memory = PreConnectMemory::new(shard.borrow_no_clock().intake_mut());
    shard.borrow_mut().evict_partial_packets();
    let (sent_away, peer, listener) =
        (pre_connect_memory.evicted(), accepted.connected.peer(), accepted.connected.through().clone());
    // Boxed, because the task may wait long for its session afterwards.
    let receiving = Box::pin(receive_connect(&shard, accepted, pre_connect_memory));
    let received = tokio::select! {
        biased; // usually the CONNECT has already arrived
        received = receiving => received,
        () = cutting.cancelled() => return, // its listener was stopped
        () = sent_away.notified() => {
            let reason = "its CONNECT was incomplete when `mqtt.max_partial_bytes` was reached";
            return shard.borrow().log().log_refusal(REFUSED, ClientInfo::from_address(&listener, peer), &reason);
        }
    };
    let Some((transport, client)) = received else { return };
    let shared = shard.borrow().shared().clone();
    let worker = shared.mailboxes.worker_of(&client.negotiated.client_id);
    if worker == shard.borrow().worker() {
        attach::attach(shard, transport, client).await;
    } else if let Ok(transport) = transport.detach() {
        shared.mailboxes.get(worker).spawn(Task::Attach(Box::new(ClientHandover { transport, client })));
    }
}

async fn receive_connect(
    shard: &ShardHandle,
    accepted: AcceptedSocket,
    pre_connect_memory: PreConnectMemory,
) -> Option<(Transport, AuthenticatedClient)> {
    let mut connected = accepted.connected;
    let deadline = Instant::now() + shard.borrow().shared().settings.connect_timeout;
    let met = timeout_at(deadline, set_up_layers(shard, accepted.socket, &mut connected, pre_connect_memory)).await;
    let met = met.unwrap_or_else(|_| Err(Some("no complete CONNECT within `mqtt.connect_timeout`".into())));
    let (transport, mut greeting) = match met {
        Ok(met) => met,
        Err(why) => {
            let caller = ClientInfo::from_address(connected.through(), connected.peer());
            shard.borrow().log().log_refusal(REFUSED, caller, &why?);
            return None;
        }
    };
    let came = Instant::now();
    let (mut negotiated, proof) = match parse_connect(shard, (&mut connected, &transport), greeting.packet()) {
        Ok(understood) => understood,
        Err((recipient, refusal)) => {
            let limits = limits(shard, &connected);
            let client = codec::claimed_client_id(greeting.packet(), &limits);
            let cause = refusal.cause.as_deref();
            let caller =
                ClientInfo { client, cause, ..ClientInfo::from_address(connected.through(), connected.peer()) };
            match recipient {
                Some(recipient) => refuse(shard, transport, recipient, caller, &refusal).await,
                None => shard.borrow().log().log_refusal(REFUSED, caller, &refusal.text),
            }
            return None;
        }
    };
    if let Err((refusal, cause)) = admission::check_connect(shard, &connected, &negotiated) {
        let caller = ClientInfo::new(&connected, &negotiated.client_id, negotiated.username.as_deref());
        refuse(shard, transport, negotiated.recipient(), ClientInfo { cause: Some(&cause), ..caller }, &refusal).await;
        return None;
    }
    let mut login = AuthExchange {
        transport: &transport,
        connected: &connected,
        reader: &mut greeting,
        limits: limits_before_connack(shard, &connected),
        negotiated: &mut negotiated,
        deadline,
    };
    let proven = log_in(shard, &mut login, proof).await;
    let admitted = match finish_login(shard, &connected, proven, &mut negotiated) {
        Ok(identity) => check_will(shard, (&connected, &transport), identity, &mut negotiated, deadline).await,
        refused => refused,
    };
    let identity = match admitted {
        Ok(identity) => identity,
        Err(refusal) => {
            let refusal = refusal?;
            if refusal.reason == ReasonCode::BadUserNameOrPassword {
                admission::delay_refusal(shard, came).await;
            }
            let pause = (refusal.reason == ReasonCode::ConnectionRateExceeded).then_some(THROTTLED);
            let caller = ClientInfo::new(&connected, &negotiated.client_id, negotiated.username.as_deref());
            let caller = ClientInfo { cause: refusal.cause.as_deref().or(pause), ..caller };
            refuse(shard, transport, negotiated.recipient(), caller, &refusal).await;
            return None;
        }
    };
    let mut unread = greeting.rest().to_vec();
    let has_backends = |rules: &Policy| rules.has_login_backends() || rules.has_authorizers();
    if came.elapsed() >= SLOW_LOGIN
        && has_backends(shard.borrow().policy())
        && has_abandoned_connect(&transport, &mut unread)
    {
        let caller = ClientInfo::new(&connected, &negotiated.client_id, negotiated.username.as_deref());
        shard.borrow().log().log_refusal(REFUSED, caller, &"it closed the connection while it waited for its login");
        return None;
    }
    Some((transport, AuthenticatedClient { negotiated, unread, connected, identity }))
}

/// Authenticates a client, and decides on its tenant, mountpoint and attributes.
async fn log_in(
    shard: &ShardHandle,
    login: &mut AuthExchange<'_>,
    mut method: LoginMethod,
) -> Result<Authenticated, Option<Refusal>> {
    let (connected, transport) = (login.connected, login.transport);
    if connected.through().is_of_bridges() {
        return Ok(Principal::bridge().into());
    }
    let out_of_scope = |why: String| Some(Refusal { cause: Some(why.into()), ..ReasonCode::NotAuthorized.into() });
    let access = shard.borrow().shared().access.clone();
    let (LoginMethod::Credentials(given) | LoginMethod::Exchange(_, given, _)) = &mut method;
    let (listener, username) = (&connected.through().config, login.negotiated.username.as_deref());
    let applicant = access.begin_login(listener, given, username, || transport.certificate()).map_err(out_of_scope)?;
    let proven = match method {
        LoginMethod::Credentials(mut given) => {
            given.certificate = given.wants_certificate().then(|| transport.certificate()).flatten();
            let has_backends = access.rules().has_login_backends();
            given.connection = has_backends.then(|| connection_info(connected, transport, login.negotiated.version));
            let answer = timeout_at(login.deadline, access.identify_applicant(&applicant, given)).await;
            let cause =
                |denied: Denied| denied.cause().map(Into::into).or_else(|| applicant.missing_tenant().map(Into::into));
            let refusal = |denied: Denied| Refusal { cause: cause(denied), ..denied.reason().into() };
            answer.unwrap_or(Err(Denied::Busy)).map_err(|denied| Some(refusal(denied)))?
        }
        LoginMethod::Exchange(mechanism, who, data) => login.run(shard, &*mechanism, who, data).await?,
    };
    applicant.admit(proven, login.negotiated.username.as_deref()).map_err(out_of_scope)
}

/// A client that has given up may have connected again, so its old CONNECT must not take over or clean the session. A
/// client that has published without waiting for CONNACK has finished, and has not given up.
fn has_abandoned_connect(transport: &Transport, rest: &mut Vec<u8>) -> bool {
    const PUBLISH: u8 = 3;
    if !transport.is_abandoned() {
        return false;
    }
    if rest.is_empty() {
        rest.resize(1024, 0);
        let read = transport.try_read(rest).map_or(0, |taken| taken.bytes);
        rest.truncate(read);
    }
    rest.first().is_none_or(|first| first >> 4 != PUBLISH)
}

enum LoginMethod {
    Credentials(Credentials),
    Exchange(Arc<dyn Mechanism>, Credentials, Option<Box<[u8]>>),
}

fn limits(shard: &ShardHandle, connected: &Connected) -> Limits {
    let limits = shard.borrow().shared().settings.decode;
    let max_packet_size = connected.through().max_packet_size().unwrap_or(limits.max_packet_size);
    Limits { max_packet_size, ..limits }
}

pub(crate) fn limits_before_connack(shard: &ShardHandle, connected: &Connected) -> Limits {
    let limits = limits(shard, connected);
    let max_packet_size = limits.max_packet_size.min(shard.borrow().shared().settings.max_connect_size);
    Limits { max_packet_size, ..limits }
}

fn server_limits(shard: &Shard, connected: &Connected, limits: &Limits) -> ServerLimits {
    let mut server = shard.shared().settings.server.clone();
    server.max_packet_size = limits.max_packet_size;
    if connected.through().is_of_bridges() {
        // A limit for clients must not end the queue of a bridge.
        (server.max_session_expiry, server.max_client_id_len) = (u32::MAX, usize::from(u16::MAX));
        server.max_inflight = u16::MAX; // the remote broker may have a high latency
        server.receive_maximum = u16::MAX; // the remote broker decides how many QoS 2 messages wait for PUBREL
    }
    server
}

/// Decodes the CONNECT and negotiates the connection's properties.
///
/// # Errors
/// Returns the refusal and its recipient. There is no recipient if the protocol version defines no answer, or the
/// client accepts none.
fn parse_connect(
    shard: &ShardHandle,
    (connected, transport): (&mut Connected, &Transport),
    packet: &[u8],
) -> Result<(Negotiated, LoginMethod), (Option<Recipient>, Refusal)> {
    let limits = limits(shard, connected);
    let shard = shard.borrow();
    shard.counters().inc(Counter::ConnectReceived);
    shard.counters().inc(Counter::PacketsReceived);
    let server = server_limits(&shard, connected, &limits);
    let mut connect = codec::decode_connect(packet, &limits).map_err(|error| {
        shard.counters().inc(Counter::ProtocolErrors);
        let maximum_packet_size = error.maximum_packet_size.unwrap_or(u32::MAX);
        let to = |(version, _)| Recipient { maximum_packet_size, ..Recipient::of(version) };
        let mut refusal = Refusal::from(error.violation);
        let (settings, listener) = (&shard.shared().settings, connected.through());
        if let Some(limit) = limit_texts::packet_limit(error.violation, packet, None, &limits, settings, listener) {
            refusal.text = format!("{}: {limit}", refusal.text);
        }
        refusal.reason = error.answer.map_or(refusal.reason, |(_, reason)| reason);
        (error.answer.map(to), refusal)
    })?;
    if connected.allows_anonymous() {
        // Some clients always send the field. On other listeners, an empty name is a wrong name.
        connect.username = connect.username.filter(|name| !name.is_empty());
    }
    let maximum_packet_size = connect.maximum_packet_size.unwrap_or(u32::MAX);
    let recipient = Recipient { maximum_packet_size, ..Recipient::of(connect.version) };
    let refused = |refusal| (Some(recipient), refusal);
    connected.has_sent_no_id = connect.client_id.is_empty();
    let common_name = CommonName::read(&connected.through().config, transport).map_err(refused)?;
    if let Some(common_name) = &common_name {
        common_name.apply(&mut connect);
    }
    shard.log().connecting(connected, &connect);
    let who = ClientNames { client_id: connect.client_id, username: connect.username };
    let topic = connect.will.as_ref().and_then(|will| shard.shared().rewrite.topic(will.topic, who));
    if let (Some(will), Some(topic)) = (&mut connect.will, &topic) {
        will.topic = topic;
    }
    let sources = &connected.through().config.sources;
    let mechanism = connect.authentication_method.map(|method| authenticate::find_mechanism(&shard, sources, method));
    let mechanism = mechanism.transpose().map_err(refused)?;
    let negotiated = negotiate(&connect, &server, assigned_client_id).map_err(|reason| {
        let (text, length, most) = (reason.text(), connect.client_id.len(), server.max_client_id_len);
        let text = match limit_texts::disabled_feature(reason, &shard.shared().settings) {
            Some(limit) => format!("{text}: {limit}"),
            None if length > most => {
                format!("{text}: it has {length} bytes, and `mqtt.max_client_id_len` allows {most}")
            }
            None => text.to_owned(),
        };
        refused(Refusal { reason, text, cause: None })
    })?;
    if !connack_fits(&negotiated, connected) {
        return Err((None, Violation::AnswerTooLarge.into()));
    }
    let who =
        Credentials::of_stranger(&connected.through().config, negotiated.client_id.clone(), connected.peer().ip());
    let proof = match mechanism {
        Some(mechanism) => LoginMethod::Exchange(mechanism, who, connect.authentication_data.map(Into::into)),
        None => LoginMethod::Credentials(Credentials {
            username: connect.username.map(Into::into),
            password: connect.password.map(Into::into),
            has_made_up_id: negotiated.is_assigned,
            ..who
        }),
    };
    Ok((negotiated, proof))
}

/// Whether CONNACK fits into the client's Maximum Packet Size [MQTT-3.1.2-24]. Checked before the client can take over
/// a session.
pub(crate) fn connack_fits(negotiated: &Negotiated, connected: &Connected) -> bool {
    if negotiated.maximum_packet_size.is_none() {
        return true;
    }
    let mut connack = negotiated.connack(false);
    connack.assigned_client_id = connected.has_sent_no_id.then_some(&*negotiated.client_id);
    codec::connack(&mut Vec::new(), negotiated.version, &connack, negotiated.maximum_packet_size)
}

/// Counts the result of authentication, and builds the client's identity.
fn finish_login(
    shard: &ShardHandle,
    connected: &Connected,
    proven: Result<Authenticated, Option<Refusal>>,
    negotiated: &mut Negotiated,
) -> Result<Identity, Option<Refusal>> {
    let shard = shard.borrow();
    shard.counters().inc(Counter::ClientAuthenticate);
    let proven = proven.inspect_err(|refusal| {
        shard.counters().inc(match refusal.as_ref().map(|refusal| refusal.reason) {
            Some(ReasonCode::ServerBusy | ReasonCode::ServerUnavailable) => Counter::AuthenticationBusy,
            Some(ReasonCode::ConnectionRateExceeded) => Counter::AuthenticationThrottled,
            _ => Counter::AuthenticationFailure,
        });
    })?;
    shard.counters().inc(Counter::AuthenticationSuccess);
    if proven.principal == Principal::Anonymous {
        shard.counters().inc(Counter::AuthenticationAnonymous);
        shard.counters().inc(Counter::ClientAuthAnonymous);
    }
    let mut identity = Identity::proven(proven, connected.peer().ip());
    shard.policy().add_client_rules(&negotiated.client_id, &mut identity);
    if let Some(name) = identity.principal.name().filter(|name| negotiated.username.as_deref() != Some(*name)) {
        negotiated.username = Some(name.into()); // a certificate or token defines the name, not the CONNECT
    }
    // Before the login, the tenant may have been unknown.
    let has_tenants = || !identity.tenant().is_empty() || shard.policy().tenants().separate_client_ids;
    let is_checked = !identity.principal.is_bridge() && has_tenants();
    if let Some(ban) = is_checked.then(|| shard.policy().ban_of_client(&negotiated.client_id, &identity)).flatten() {
        shard.counters().inc(Counter::ClientsBanned);
        return Err(Some(Refusal { cause: Some(ban.to_string().into()), ..ReasonCode::Banned.into() }));
    }
    negotiated.client_id = identity.session_id(&negotiated.client_id);
    if let (Some(Will { message, .. }), Some(mountpoint)) = (&mut negotiated.will, identity.mountpoint()) {
        let mut buffer = String::new();
        let topic = mqtt::mountpoint::mount_topic(mountpoint, message.topic(), &mut buffer);
        if topic.len() > mqtt::topic::MAX_TEXT {
            return Err(Some(Violation::TopicTooLong.into()));
        }
        let mut mounted = Message::new(topic, message.properties(), message.payload());
        (mounted.qos, mounted.retain) = (message.qos, message.retain);
        *message = mounted;
    }
    Ok(identity)
}

async fn check_will(
    shard: &ShardHandle,
    (connected, transport): (&Connected, &Transport),
    mut identity: Identity,
    negotiated: &mut Negotiated,
    deadline: Instant,
) -> Result<Identity, Option<Refusal>> {
    let connection = || connection_info(connected, transport, negotiated.version);
    shard.borrow().policy().attach_connection(&mut identity, negotiated.username.as_deref(), connection);
    shard.borrow().policy().confirm_will_allowed(&mut identity); // before the query: the cache may be cleared meanwhile
    let Some(Will { message: will, delay, .. }) = &mut negotiated.will else { return Ok(identity) };
    if let Some(reason) = shard.borrow().shared().settings.control_character_refusal(will) {
        let text = "the topic or a property of the will has a control character".into();
        return Err(Some(Refusal { reason, text, cause: None }));
    }
    // Other wills are published as soon as this node fails. Storing a login with each would cost too much memory.
    if *delay > 0
        || mqtt::topic::is_delayed(will.topic())
        || identity.attributes().next().is_some()
        || identity.has_unstored_tenant()
    {
        identity.note_chain(|| cert_chain(connected, transport));
        *will = identity.attach_login(&negotiated.client_id, will);
    }
    let check = Check::new(&negotiated.client_id, &identity, Action::Publish(will.topic()));
    let (check, rules) = (Check { qos: will.qos as u8, retain: will.retain, ..check }, shard.borrow().policy().clone());
    let mut verdict = rules.check(&check, CacheView::default());
    if verdict == Verdict::Unknown {
        let client = rules.credentials(negotiated.client_id.clone(), &identity, negotiated.username.as_deref());
        shard.borrow().counters().inc(Counter::AuthorizationAsked);
        // Boxed, because every connection has this task, and few need this part.
        let asked = Box::pin(timeout_at(deadline, rules.ask_about(&check, client))).await;
        verdict = asked.map_or(Verdict::Failed, |decisions| rules.check(&check, CacheView::any(&decisions)));
    }
    let shard = shard.borrow();
    if verdict == Verdict::Failed {
        shard.counters().inc(Counter::AuthorizationErrors);
        let cause = Some("a source of permissions has not answered about its will".into());
        return Err(Some(Refusal { cause, ..ReasonCode::ServerUnavailable.into() }));
    }
    if !shard.count_authz_decision(verdict == Verdict::Allow)
        && !shard.drop_bridge_status_will(connected, &identity, negotiated)
    {
        return Err(Some(Refusal { reason: ReasonCode::NotAuthorized, text: WILL_DENIED.into(), cause: None }));
    }
    Ok(identity)
}

/// A unique client id with 120 random bits.
fn assigned_client_id() -> String {
    let mut random = [0_u8; 15];
    // Ignoring the error is safe: colliding ids only cause a takeover. Besides, TLS and gossip need randomness too, so
    // the node cannot serve without it.
    let _ = aws_lc_rs::rand::SecureRandom::fill(&aws_lc_rs::rand::SystemRandom::new(), &mut random);
    random.iter().fold(String::from("auto-"), |id, byte| id + &format!("{byte:02x}"))
}
