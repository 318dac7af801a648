//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

pub use crate::stored::differences::differing_keys;
pub use crate::stored::layer::{Layer, Skipped, failure, settings_of, why_skipped, with_units};
pub use crate::stored::secrets::{hide_templates, shown, with_old_secrets};
pub use crate::stored::units::{DELETION_PREFIX, TENANT_PREFIX, Unit, is_within, split_key};
pub use crate::tenants::MAX_LIMIT_SECTIONS;
