//! Reads packets from clients, processes and acknowledges them.

pub(super) mod acknowledge;
pub(super) mod authenticate;
pub(super) mod pace;
pub(super) mod packets;
pub(super) mod partials;
pub(super) mod permissions;
pub(super) mod publish;
pub(super) mod quota;
pub(super) mod read;
pub(super) mod store_late;
pub(super) mod suspended;
