//! The broker as a library: see [`embed`].

pub mod embed;
