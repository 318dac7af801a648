//! The forms in which releases up to 0.5.0 stored their data. No other module knows them.

mod data_dir;

pub use data_dir::{last_decision, remove_leftovers};
