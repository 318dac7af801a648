//! Compares documents with the source code: links, quotes, names of tests, and the imports that the architecture allows.
//! This crate depends on no other crate of the project, so that its checks can run first.
#![cfg(test)]
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod bad_input;
mod conformance;
mod exceptions;
mod layers;
mod links;
mod report;
mod traps;

use std::path::{Path, PathBuf};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

/// All files with this extension in a directory and its subdirectories.
fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = vec![];
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|it| it == extension) {
            found.push(path);
        }
    }
    found
}
