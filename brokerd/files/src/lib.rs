//! Reads hand-written files. The reader limits their size, refuses files that other users could change, and accepts the
//! encodings of common editors. Also parses durations, sizes and lists of users, and configures TLS clients.

mod compat;
pub mod durations;
pub mod pem;
mod quotes;
mod read;
mod secrets;
#[doc(hidden)]
pub mod sizes;
mod text;
pub mod tls;
#[doc(hidden)]
pub mod toml_limits;
#[doc(hidden)]
pub mod users;

pub use compat::*;
pub use quotes::is_well_quoted;
pub use read::{Others, owner_warning, read, read_from, read_text};
pub use secrets::{is_unfilled, read_secret, read_secrets, secrets};
pub use text::{decode, hidden, is_hidden, lines};
