//! Commands and tasks for a worker. The mail on the path of a message is in `Mail` itself.

use std::sync::Arc;

use brokerd_access::auth::{Conversation, DecisionCache, Identity, QueryResults, Step};
use brokerd_base::registry::batch::Moved;
use brokerd_base::registry::{Boxed, Deletion, Epoch, Fetch, Fetched, LastWill, Owned, Refusal};
use brokerd_base::router::{NodeTag, Outcome};
use mqtt::Time;
use mqtt::message::SharedMessage;
use store::SessionHead;
use tokio::sync::oneshot;

use crate::worker::journal::batches::WaitingReceipts;
use crate::worker::journal::moves::FinishedRelay;
use crate::worker::mailbox::new_connections::{AcceptedSocket, ClientHandover};
use crate::worker::parts::authorizer::Requester;
use crate::worker::parts::authorizer::pending::QueueKey;
use crate::worker::parts::groups::handovers::UnreadJobs;
use crate::worker::parts::presence::InterruptedClients;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::exclusive::ExclusiveClaim;
use crate::worker::shard::restore::RestoredSession;

/// One step of a worker. Its own timers and tasks send most of these.
pub(crate) enum Command {
    /// The external sources of permissions have answered.
    AuthzAnswered(QueryPurpose, QueryResults),
    DisconnectOutgrown(SessionHandle),
    StartReviews,
    RetryReviews,
    /// Decides about publications that wait for a permission.
    CheckPending,
    RetryPending,
    ContinuePending(QueueKey),
    /// A mechanism has made a step of a re-authentication on the connection of this epoch.
    AuthStep(SessionHandle, Epoch, Box<dyn Conversation>, Box<Step>),
    /// The registrars have answered about the exclusive filters of a SUBSCRIBE.
    ExclusivesClaimed(ExclusiveClaim, Vec<Result<Epoch, Refusal>>),
    /// The registrar has answered about the filter of an existing exclusive subscription.
    ExclusiveReclaimed {
        client_id: Arc<str>,
        key: Arc<str>,
        answer: Result<Epoch, Refusal>,
    },
    ExclusiveSuperseded {
        client_id: Arc<str>,
        key: Arc<str>,
    },
    ReclaimExclusive {
        client_id: Arc<str>,
        key: Arc<str>,
    },
    /// Checks whether to close an MQTT 3 client that has a refused message.
    CheckDraining(SessionHandle),
    CheckHistoryWrites,
    /// Checks the progress of a group's member.
    CheckMember(SessionHandle),
    /// Checks whether the store still refuses the messages of the announced filters.
    CheckRefusedFilters,
    /// Moves some jobs of slow and offline members. The time identifies the timer.
    Redistribute(Time),
    /// Other members have the jobs of this handover, or have refused them.
    HandedOver(u64, Outcome),
    /// The commit with the rows of a handover has ended, also on the replica.
    JobsReplicated(u64),
    /// Deletes the stored copies of the jobs that members with clean sessions have finished.
    CheckJobCopies,
    /// Routes the rows of the outbox whose members have moved.
    Unpark,
    /// The store has these deliveries, but its replica does not.
    AwaitReplica(WaitingReceipts),
    /// The messages that the shared store refused in a batch were relayed to their new owner, or the relay failed.
    RelayEnded(FinishedRelay),
    /// The same, after other members have got the jobs that found no owner.
    Relayed {
        batch: u64,
        is_done: bool,
    },
    /// The other nodes have answered whether the client of a will is connected there.
    DecideWill {
        client_id: Arc<str>,
        is_due: bool,
    },
    /// Publishes the will that this node has held for a failed one. The sender is dropped when the will is delivered.
    SendHeldWill(LastWill, oneshot::Sender<()>),
    /// A duplicate of a will, for the sessions that have just failed over.
    RedeliverWill(SharedMessage),
    /// Publishes `disconnected` for clients that were connected when their node failed.
    PublishInterrupted(InterruptedClients),
    /// Ends the duplicate filter of a session that has moved here.
    EndArrival(SessionHandle),
    /// Continues the retained messages of a session, which a full store has paused.
    ResumeReplay(SessionHandle),
    /// Drops the sender when the shared store has all changes of a session that departed at this time.
    FlushDeparted(SessionHandle, Arc<oneshot::Sender<()>>, Time),
    /// Checks whether the new owner of a session is still fetching it.
    CheckDeparture(SessionHandle),
    /// Checks a departed session of a shared store, if no node has confirmed it.
    CheckStoredOwner(SessionHandle),
    /// Forgets which sessions were loaded in the view change with this number.
    ForgetRecovered(u64),
    AdoptDelayed(store::Delayed),
    /// Adds this many milliseconds to the age of restored data.
    AgeDelayed(u64),
    AgeSessions(u64, Vec<RestoredSession>),
    SaveAll,
}

/// What waits for the result of an authorization query.
pub(crate) enum QueryPurpose {
    /// A packet, which stays unread.
    Packet(Requester, AfterAuthz),
    /// Nothing waits: the client continues with an expired answer.
    Refresh(Requester),
    Review(Requester),
    /// The review of an offline session under this epoch, with the answers so far.
    OfflineReview(SessionHandle, Epoch, DecisionCache),
    /// Publications without a connection, with their login and the answers so far.
    Pending(QueueKey, Identity, DecisionCache),
}

/// What a paused connection does first, once its authorization queries are answered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AfterAuthz {
    Read,
    AutoSubscribe,
}

/// Starts a task on the worker's thread. The sender gets its result.
pub(crate) enum Task {
    /// The loop of a listener that accepts connections.
    Listen(Boxed<'static, ()>),
    Handshake(AcceptedSocket),
    /// Answers with the page, if this node has the segment, and with the node's wall clock.
    ReadSegment(proto::peer::SegmentRead, oneshot::Sender<Option<(Option<store::SegmentPage>, u64)>>),
    /// A connection whose session belongs to this worker.
    Attach(Box<ClientHandover>),
    /// Begins the history with this client id.
    OpenHistory {
        client_id: Arc<str>,
        is_before_join: bool,
        done: oneshot::Sender<Result<(), String>>,
    },
    /// Messages of a failed node for sessions that moved here. The result says whether they are stored.
    Rematch(Vec<SharedMessage>, oneshot::Sender<bool>),
    /// Decides about the sessions that their new owners have not fetched.
    ResolveUnclaimed,
    /// Loads the bodies of messages for offline members of shared groups.
    LoadMembers(Vec<SessionHandle>),
    /// Reads the next pages of a connected client's long queue.
    LoadPages(SessionHandle),
    /// Counts restored queues, and removes their expired messages.
    RecountQueues,
    /// Counts the queue of a client beyond a sequence number.
    CountBeyond(Arc<str>, u64, oneshot::Sender<bool>),
    /// Reads the tenants of the stored messages in the queue of a bridge.
    ReadTenants(SessionHandle),
    /// Reads the jobs of an ended session from the store, and gives them to their groups.
    HandOverStored(UnreadJobs),
    /// Stores the jobs that have just moved to members with clean sessions.
    WriteJobCopies,
    /// Reads the partition log of a node for the sessions that wait for it.
    ReadLog(NodeTag),
    /// Deletes or takes back a departed session of a shared store.
    SettleDeparture(SessionHandle),
    /// Adopts a session of a failed node. The result comes when other nodes know its routes.
    Adopt(Box<SessionHead>, oneshot::Sender<bool>),
    /// Another node owns a session now, and requests a page of it.
    Fetch(Box<Fetch>, oneshot::Sender<Fetched>),
    /// A draining node offers a session, with its expiry and the node's name.
    Take(Box<Owned>, u32, String, oneshot::Sender<bool>),
    /// The three steps of a batch move. The string is the name of the source node.
    TakeBatch(String, Vec<Owned>, oneshot::Sender<Vec<Moved>>),
    FetchBatch(Vec<Fetch>, oneshot::Sender<Vec<Fetched>>),
    DeleteBatch(Vec<Owned>, oneshot::Sender<Vec<Option<Deletion>>>),
}
