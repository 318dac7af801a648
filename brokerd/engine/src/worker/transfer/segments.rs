//! Leaves the long queue of a moving session behind as a segment, and reads segments from whichever node has them.
//! docs/contributing/decisions/0093-a-backlog-stays-in-a-segment.md

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::{ClusterRegistry, Epoch, MovingPage};
use mqtt::session::{PAGE_BYTES, Segment};
use proto::peer::queue_request::What;
use proto::peer::{QueueAnswer, QueueRequest, QueuedMessage, SegmentRead};
use store::legacy::Form;
use store::{Body, SegmentPage, Store, StoreError, Stored, segment_client_id};
use tokio::sync::oneshot;

use crate::worker::handle::ShardHandle;
use crate::worker::journal::records;
use crate::worker::mailbox::WorkerMailboxes;
use crate::worker::mailbox::command::Task;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::pages::{DraftPage, PAGE_MESSAGES};
use crate::worker::shard::segments;
use crate::worker::shared::Shared;
use crate::worker::transfer::{paging, resume, serve};

/// The holder may have to commit first, on a slow disk.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Makes the queue of a departing session a segment. After a failure, the session moves with its queue.
pub(super) async fn split(shard: &ShardHandle, store: &Store, session: SessionHandle, claim: Epoch) -> Option<()> {
    // The final name would delete the stored session of the client.
    let epoch = shard.borrow().sessions().get(session)?.epoch;
    let place = shard.borrow().shared().store_claim(&format!("\0split/{:x}", platform::random()), epoch, true);
    let sid = store.claim(place).await.ok()?.sid;
    loop {
        let Some(request) = segments::unloaded_window(&shard.borrow(), session) else { break };
        if resume::load_page(shard, store, request).await.is_err() {
            break;
        }
    }
    segments::split(&mut shard.borrow_mut(), session, (sid, epoch), claim);
    Some(())
}

/// Answers a read with this node's part of a segment. `None` if its store fails.
pub(crate) async fn serve(shard: ShardHandle, read: SegmentRead) -> Option<(Option<SegmentPage>, u64)> {
    let SegmentRead { id, replica_sid, first, last } = read;
    let store = shard.borrow().shared().store.clone()?;
    let page = if replica_sid == 0 {
        read_session(&shard, segment_client_id(id).into(), first.saturating_sub(1), last).await?
    } else {
        let segment = Segment { id, replica_sid: Some(replica_sid), first, last, average_size: 0 };
        brokerd_base::blocking(move || store.kept_replicas().read(segment, PAGE_MESSAGES, PAGE_BYTES))
            .await
            .ok()?
            .ok()?
    };
    Some((page, shard.borrow().shared().clock().wall))
}

async fn read_session(shard: &ShardHandle, client_id: Arc<str>, after: u64, last: u64) -> Option<Option<SegmentPage>> {
    paging::count_beyond(shard.clone(), client_id.clone(), after).await.then_some(())?;
    let mut draft = {
        let shard = shard.borrow();
        let Some(entry) = shard.sessions().by_id(&client_id) else { return Some(None) };
        let (messages, has_more) = entry.session.page(after, PAGE_MESSAGES, PAGE_BYTES);
        let (page, sid, clock) = (MovingPage::default(), entry.sid(), shard.shared().clock());
        DraftPage { page, sid, messages, has_more, needs_commit: false, is_stored: false, clock, form: Form::Typed }
    };
    serve::read_bodies(shard, &mut draft).await.ok()?;
    // A move deletes the rows.
    shard.borrow().sessions().by_id(&client_id).filter(|entry| entry.sid() == draft.sid)?;
    let up_to = if draft.has_more { draft.messages.last()?.0.seq.min(last) } else { last };
    let bodies = draft.messages.into_iter().filter_map(|(meta, body)| Some((meta.seq, body?)));
    let messages = bodies.filter(|(seq, _)| *seq <= up_to).map(|(seq, body)| {
        let message = body.message.clone();
        Stored { seq, entry: records::to_entry(body, || draft.clock), message }
    });
    Some(Some(SegmentPage { messages: messages.collect(), up_to }))
}

/// Has the worker that would hold a segment read it.
async fn read_here(mailboxes: &WorkerMailboxes, read: SegmentRead) -> Option<(Option<SegmentPage>, u64)> {
    let (done, page) = oneshot::channel();
    mailboxes.get(mailboxes.worker_of(&segment_client_id(read.id))).spawn(Task::ReadSegment(read, done));
    page.await.ok()?
}

/// Answers the read of another node.
pub(crate) async fn answer(mailboxes: &WorkerMailboxes, read: SegmentRead) -> Option<QueueAnswer> {
    let (page, wall) = read_here(mailboxes, read).await?;
    let Some(SegmentPage { messages, up_to }) = page else {
        return Some(QueueAnswer { is_missing: true, ..QueueAnswer::default() });
    };
    let messages = messages.into_iter().map(|Stored { seq, entry, message }| {
        let entry = records::encode_entry(&store::Entry { body: Body::Inline(message), ..entry }, Form::Typed);
        QueuedMessage { seq, entry }
    });
    Some(QueueAnswer { wall, messages: messages.collect(), up_to, ..QueueAnswer::default() })
}

/// What a task needs to read a segment, on any thread.
pub(crate) struct SegmentFinder {
    mailboxes: Arc<WorkerMailboxes>,
    cluster: Arc<dyn ClusterRegistry>,
    time: brokerd_base::time::NodeClock,
}

impl SegmentFinder {
    pub(crate) fn new(shared: &Shared) -> Self {
        Self { mailboxes: shared.mailboxes.clone(), cluster: shared.cluster.clone(), time: shared.time }
    }

    /// The first page of a segment, and the peer that has it. That is probably `hint`. `None` if all nodes deny having it.
    pub(crate) async fn read(
        &self,
        Segment { id, replica_sid, first, last, .. }: Segment,
        hint: Option<String>,
    ) -> Result<Option<(SegmentPage, Option<String>)>, StoreError> {
        let read = SegmentRead { id, replica_sid: replica_sid.unwrap_or(0), first, last };
        let mut nodes: Vec<_> = std::iter::once(None).chain(self.cluster.others().into_iter().map(Some)).collect();
        nodes.sort_by_key(|node| *node != hint);
        let mut silent = None;
        for node in nodes {
            let page = match &node {
                None => read_here(&self.mailboxes, read).await.map(|(page, _)| page),
                Some(node) => self.read_from(node.clone(), read).await,
            };
            match page {
                Some(Some(page)) => return Ok(Some((page, node))),
                Some(None) => {}
                None => silent = Some(node.map_or_else(|| "this node".to_owned(), |node| format!("`{node}`"))),
            }
        }
        silent.map_or(Ok(None), |node| Err(StoreError::Unavailable(format!("{node} cannot read a backlog now"))))
    }

    async fn read_from(&self, node: String, read: SegmentRead) -> Option<Option<SegmentPage>> {
        let request = QueueRequest { what: Some(What::Read(read)) };
        let QueueAnswer { is_missing, wall, messages, up_to, .. } =
            self.cluster.ask_about_queue(node, request, READ_TIMEOUT).await?;
        let behind = self.time.read().wall.checked_signed_diff(wall)?;
        let decode = |QueuedMessage { seq, entry }| {
            let mut entry = store::decode_entry(&entry).ok()?;
            entry.expires_at = entry.expires_at.map(|at| at.saturating_add_signed(behind));
            let Body::Inline(message) = entry.body.clone() else { return None };
            Some(Stored { seq, entry, message })
        };
        let page = SegmentPage { messages: messages.into_iter().map(decode).collect::<Option<_>>()?, up_to };
        (is_missing || (read.first..=read.last).contains(&up_to)).then_some((!is_missing).then_some(page))
    }
}
