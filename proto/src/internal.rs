//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

pub use crate::lists::client_row::ClientRow;
pub use crate::lists::columns::CLIENT_ROWS;
