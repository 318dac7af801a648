//! Resumes sessions for their clients, and moves them between nodes. The registrar decides who owns a session.

pub(super) mod assemble;

pub(super) mod batch;
mod catch_up;
pub(super) mod claiming;
pub(super) mod evacuate;
pub(super) mod fetch;
mod late;

pub(super) mod locate;
pub(super) mod older;
pub(super) mod other_node;
pub(super) mod queue;
mod recover;
pub(super) mod rejoin;
pub(super) mod relay;
pub(super) mod restore;
pub(super) mod resume;
pub(super) mod same_node;
pub(super) mod serve;
pub(super) mod shared_store;
pub(super) mod transfer;
pub(super) mod unclaimed;
