//! The archive of `emqx ctl data export` (`emqx_mgmt_data_backup`): `META.hocon`, `cluster.hocon`, and a Mnesia backup of
//! each table. Only this export has the password hashes.
//!
//! Nothing is unpacked. [`Survey`] reads the archive once, and checks all of it. An import then reads it again.

mod backup;
mod entries;
mod extras;
pub mod import;
mod records;
mod survey;
mod terms;

pub use self::entries::is_archive;
pub use self::records::Ban;
pub(super) use self::survey::{GLOBAL_CHAIN, Survey};
