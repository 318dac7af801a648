//! Compares documents with the code: every test that they name exists, and modules import only what the architecture
//! allows.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod bad_input;
mod conformance;
mod layers;
mod links;
mod manifests;
mod pages;
mod traps;
mod versions;
