//! Begins the session of a message history. It is claimed like that of a client, but gets no connection.

use std::net::Ipv4Addr;
use std::sync::Arc;

use brokerd_access::auth::{Identity, Principal};
use brokerd_base::registry::{Epoch, Refusal, Service};
use brokerd_base::time::wall_millis;
use mqtt::codec::client::{self, ConnectOut};
use mqtt::codec::{self, Limits};
use mqtt::session::{Negotiated, ServerLimits, negotiate};
use store::{State, StoreError};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::worker::connect::attach::{CLAIMED_BY_PEER, ClaimOutcome, claim_session};
use crate::worker::handle::ShardHandle;
use crate::worker::parts::takeover::connect_queue::Lane;
use crate::worker::settings::Settings;
use crate::worker::shard::history::LocalHistory;
use crate::worker::transfer::queue::{self, NotAdmitted};
use crate::worker::transfer::resume;

/// If another node or the shared store has the session, it moves here with its messages.
pub(crate) async fn open(shard: ShardHandle, client_id: Arc<str>, is_before_join: bool) -> Result<(), String> {
    let shared = shard.borrow().shared().clone();
    // Reviews of permissions skip a session without an address, and so never read its queue.
    let identity = Identity::new(Principal::bridge(), Ipv4Addr::UNSPECIFIED.into());
    let terms = endless_session(&client_id, &shared.settings).ok_or("its name is no valid client id")?;
    let id_in_use = || format!("a client has its client id: run `brokerctl sessions delete '{client_id}'`");
    if shard.borrow().client_id_conflict(&client_id, &identity).is_some() {
        return Err(id_in_use());
    }
    if let Some(State::Down(why)) = shared.store.as_ref().map(|store| store.state()) {
        return Err(StoreError::Unavailable(why).to_string()); // a claim would take it from its node for nothing
    }
    let until = Instant::now() + shared.settings.connect_timeout;
    let permit = queue::admit(&shard, Lane::Other, until).await.map_err(NotAdmitted::cause)?;
    let has_no_peers = shared.cluster.is_alone() && !shared.mode.has_database();
    if is_before_join && has_no_peers && shared.forward.service() != Service::Degraded {
        return open_before_join(&shard, client_id, identity).await.map_err(|error| error.to_string());
    }
    let ClaimOutcome { granted, new_sid, ownership, .. } =
        claim_session(&shard, &terms, &identity, permit.is_replicated).await;
    let grant = granted.map_err(|refusal| match refusal {
        Refusal::Silent => NotAdmitted::NoQuorum.cause().to_owned(),
        _ => id_in_use(),
    })?;
    if let Err(loss) = ownership {
        shard.borrow_mut().handle_superseded(&client_id, loss, oneshot::channel().0);
        return Err(CLAIMED_BY_PEER.to_owned());
    }
    let new_sid = new_sid.map_err(|error| {
        let may_be_elsewhere = grant.previous.is_some() || permit.is_replicated;
        shard.borrow_mut().release_unused_claim(&client_id, grant.epoch, may_be_elsewhere);
        error.to_string()
    })?;
    LocalHistory::open(&mut shard.borrow_mut(), client_id, identity, grant.epoch, new_sid);
    Ok(())
}

/// When this node joins a cluster that has the same history, the session with the higher epoch deletes the other. That must
/// be the older one. So this epoch falls with time, and is far below those that registrars grant.
async fn open_before_join(shard: &ShardHandle, client_id: Arc<str>, identity: Identity) -> Result<(), StoreError> {
    let epoch = Epoch((1_u64 << 44).saturating_sub(wall_millis()).max(1));
    let is_new = shard.borrow().sessions().find(&client_id).is_none();
    let store = shard.borrow().shared().store.clone().filter(|_| is_new);
    let sid = match store {
        Some(store) => Some(resume::reserve_sid(shard, &store, &client_id, epoch).await?),
        None => None,
    };
    LocalHistory::open(&mut shard.borrow_mut(), client_id, identity, epoch, sid);
    Ok(())
}

fn endless_session(client_id: &str, settings: &Settings) -> Option<Negotiated> {
    let mut packet = Vec::new();
    client::connect(&mut packet, &ConnectOut { client_id, ..ConnectOut::default() });
    let connect = codec::decode_connect(&packet, &Limits { max_packet_size: u32::MAX, ..settings.decode }).ok()?;
    let limits =
        ServerLimits { max_session_expiry: u32::MAX, max_client_id_len: usize::MAX, ..settings.server.clone() };
    negotiate(&connect, &limits, String::new).ok()
}
