//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

pub use crate::worker::manage::bridges::{ReadAhead, read_ahead, remove_read_ahead};
pub use crate::worker::manage::client_details::{
    ClientDetails, client_details, connection_events, has_client, may_lack_sessions,
};
pub use crate::worker::manage::client_queue::{
    Purged, QueueError, QueueListing, QueuePage, QueuedMessage, list_queue, purge_queue,
};
pub use crate::worker::manage::delayed::{hand_over_delayed, take_over_delayed};
pub use crate::worker::manage::export::{
    await_outdated_sessions, finish_recording, renew_recording, start_recording, unrecorded_moves,
};
pub use crate::worker::manage::import::mark_archived_ids;
pub use crate::worker::manage::late_refusals::{
    RefusedIds, await_answered_publications, await_evicted_rows, delete_evicted_rows, retract, take_late_refusals,
};
pub use crate::worker::manage::sparkplug_samples::trust_certificates_since;
pub use crate::worker::manage::superseded::{
    Successor, SupersededSession, await_superseded, delete_superseded, find_successor, merge_into, queued_message_ids,
    read_queue, remove_merged, renew_bridge_epochs, superseded_sessions,
};
pub use crate::worker::manage::tenant_data::{Sweep, TenantFindings, TenantSweep};
pub use crate::worker::manage::tenants::{
    ConnectionQuestion, ConnectionUsage, retire_unreachable_sessions, session_owner, sessions_without_tenant,
    set_deleted_tenants, set_has_neighbours, set_live_peers, set_tenant_limits, take_connection_questions,
    tenant_connections,
};
pub use crate::worker::parts::connection_log::ConnectionEvent;
pub use crate::worker::parts::retained_outputs::is_rule_output;
pub use crate::worker::sessions::drops::Drops;
pub use crate::worker::sessions::end_cause::EndCause;
pub use crate::worker::start::{
    delete_published_wills, stop_and_keep_wills, store_clean_wills, take_unconfirmed_wills,
};
pub use crate::worker::transfer::unstored_jobs::has_saved_jobs;
