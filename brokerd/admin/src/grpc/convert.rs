//! Converts data of other modules to protobuf messages, with all fields.

use brokerd_base::tickets::KeyView;
use brokerd_cluster::{Link, Member, MemberState};
use brokerd_config::Setting;
use brokerd_engine::listener::Certificate;
use brokerd_engine::worker::view::{ClientView, SubscriptionView};
use brokerd_handoff::{Departure, StoreEntry, View};
use proto::admin as wire;

use super::local::{Listener, Order};

pub(super) fn client(view: ClientView) -> wire::Client {
    wire::Client {
        client_id: view.client_id.to_string(),
        username: view.username,
        peername: view.peername,
        listener: view.listener,
        proto_ver: view.protocol_level.into(),
        clean_start: view.clean_start,
        keepalive: view.keepalive.into(),
        session_expiry_interval: view.session_expiry_interval,
        subscriptions: view.subscriptions,
        inflight: view.inflight,
        awaiting_rel: view.awaiting_rel,
        delivered_msgs: view.delivered_msgs,
        enqueued_msgs: view.enqueued_msgs,
        enqueued_bytes: view.enqueued_bytes,
        dropped_msgs: view.dropped_msgs,
        received_msgs: view.received_msgs,
        connected: view.connected,
        created_at: view.created_at,
        connected_at: view.connected_at,
        disconnected_at: view.disconnected_at,
        epoch: view.epoch,
        kept: view.kept.into(),
        expires_in: view.expires_in,
        tenant: Some(view.tenant),
        disconnect_reason: view.end_cause.map(|cause| cause.name().to_owned()),
    }
}

pub(super) fn subscription(view: &SubscriptionView) -> wire::Subscription {
    wire::Subscription {
        client_id: view.client_id.to_string(),
        topic: view.filter.to_string(),
        qos: view.qos.into(),
        no_local: view.no_local,
        retain_handling: view.retain_handling.into(),
        retain_as_published: view.retain_as_published,
        subscription_id: view.subscription_id,
    }
}

pub(super) fn listener(view: Listener) -> wire::Listener {
    wire::Listener {
        kind: view.kind,
        name: view.name,
        listen_on: view.listen_on,
        running: view.running,
        current_conn: view.current_conn,
        max_conns: view.max_conns,
        accepted: view.accepted,
        delayed: view.delayed,
        refused: view.refused,
        proxy_protocol: view.proxy_protocol,
        state: view.state,
    }
}

pub(super) fn listener_command(order: &wire::ListenerOrder) -> Option<Order> {
    Some(match wire::listener_order::What::try_from(order.what).ok()? {
        wire::listener_order::What::Start => Order::Start,
        wire::listener_order::What::Stop => Order::Stop,
        wire::listener_order::What::Drain => Order::Drain,
        wire::listener_order::What::Restart => Order::Restart,
        wire::listener_order::What::None => return None,
    })
}

pub(super) fn certificate(certificate: Certificate) -> wire::Certificate {
    wire::Certificate {
        listener: certificate.listener,
        file: certificate.file.display().to_string(),
        expires: certificate.expires,
        trouble: certificate.trouble.unwrap_or_default(),
    }
}

pub(super) fn ticket_key(key: KeyView, node: &str) -> wire::TicketKey {
    wire::TicketKey {
        name: key.name,
        owner: key.node.as_deref().unwrap_or(node).to_owned(),
        age_seconds: key.age.as_secs(),
        used: key.is_used,
    }
}

pub(super) fn member(member: Member) -> wire::Member {
    wire::Member {
        name: member.name,
        generation: member.generation,
        state: state(member.state).into(),
        address: member.address,
        version: member.version,
        secrets: member.secrets,
        is_self: member.is_self,
        is_empty: member.is_empty,
        routes: member.routes,
        route_version: member.route_version.0,
        route_version_known: member.route_version.1,
        reason: member.reason,
        since: member.since,
        link: member.link.map(link),
    }
}

/// One row for each node name. An offline store takes precedence over a new process of the same node.
pub(super) fn roles(view: &View) -> Vec<wire::NodeRole> {
    let row = |name: &str, role: &str, store: Option<&StoreEntry>, zone: &str| {
        let replica =
            store.and_then(|store| store.replica.as_ref()).map(|replica| replica.node.clone()).unwrap_or_default();
        wire::NodeRole { name: name.into(), role: role.into(), replica, zone: zone.into() }
    };
    let offline = view.offline().map(|store| row(&store.node, "offline", Some(store), ""));
    let role = |is_voter| if is_voter { "voter" } else { "member" };
    let members = view.members.iter().map(|it| row(&it.name, role(it.is_voter), view.store(it.store), &it.zone));
    let former = view.former.iter().filter_map(|it| match it.departure {
        Departure::Fenced => Some(row(&it.name, "fenced", None, "")),
        Departure::Stopped { .. } => Some(row(&it.name, "stopped", None, "")),
        Departure::Left => None,
    });
    let mut rows: Vec<wire::NodeRole> = offline.chain(members).chain(former).collect();
    rows.sort_by(|one, next| one.name.cmp(&next.name));
    rows.dedup_by(|later, first| later.name == first.name);
    rows
}

fn link(link: Link) -> wire::Link {
    wire::Link {
        is_open: link.is_open,
        frame_age_ms: link.frame_age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
        queued: link.queued,
        queued_bytes: link.queued_bytes,
        gossip: link.gossip.into(),
    }
}

pub(super) const fn state(state: MemberState) -> &'static str {
    match state {
        MemberState::Joining => "joining",
        MemberState::Up => "up",
        MemberState::Leaving => "leaving",
        MemberState::Down => "down",
    }
}

pub(super) fn setting(setting: &Setting) -> wire::Setting {
    let Setting { key, value, source } = setting.clone();
    wire::Setting { key, value, source }
}

pub(super) fn named_numbers(numbers: Vec<(&'static str, u64)>) -> wire::Numbers {
    let number = |(name, value): (&'static str, u64)| wire::Number { name: name.into(), value };
    wire::Numbers { numbers: numbers.into_iter().map(number).collect() }
}
