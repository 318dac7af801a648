//! Compares documents and shipped files with the built programs. `tests/lint` has the checks that need no build.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod manifests;
mod pages;
mod versions;
