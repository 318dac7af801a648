//! The tasks that bring a session to its client: from the store, or from another node. The registrar decides who owns a
//! session.

pub(crate) mod assemble;
pub(crate) mod batch;
pub(crate) mod catch_up;
pub(crate) mod claiming;
pub(crate) mod evacuate;
pub(crate) mod fetch;
pub(crate) mod late;
pub(crate) mod paging;
pub(crate) mod queue;
pub(crate) mod queue_tenants;
pub(crate) mod relay;
pub(crate) mod replicated;
pub(crate) mod resume;
pub(crate) mod retry_late;
pub(crate) mod segments;
pub(crate) mod serve;
pub(crate) mod shared_store;
pub(crate) mod stored_jobs;
pub(crate) mod unclaimed;
pub(crate) mod unreplicated;
pub(crate) mod unstored_jobs;
pub(crate) mod wake;
