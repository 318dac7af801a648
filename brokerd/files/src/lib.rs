//! Reads hand-written files. The reader limits their size, refuses files that other users could change, and accepts the
//! encodings of common editors. Also parses durations, sizes and lists of users, and configures TLS clients.

pub mod durations;
pub mod pem;
mod quotes;
mod read;
mod secrets;
pub mod sizes;
mod text;
pub mod tls;
pub mod toml_limits;
pub mod users;
pub mod words;

pub(crate) use quotes::is_well_quoted;
pub use read::{Others, owner_warning, read, read_from, read_text};
pub use secrets::{is_unfilled, read_secret, read_secrets, secrets};
pub use text::{decode, hidden, is_hidden, lines};
