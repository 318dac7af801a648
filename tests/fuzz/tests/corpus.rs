//! Runs the corpus of all fuzz targets without a fuzzer, and the inputs that once failed.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use fuzz::TARGETS;

fn files(folder: impl AsRef<Path>) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()).collect()
}

/// A corpus has one input per line, in hex.
fn corpus(target: &str) -> Vec<Vec<u8>> {
    let text = std::fs::read_to_string(format!("{}/corpus/{target}.hex", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let bytes =
        |line: &str| (0..line.len()).step_by(2).map(|at| u8::from_str_radix(&line[at..at + 2], 16).unwrap()).collect();
    text.lines().map(bytes).collect()
}

#[test]
fn corpus_files_match_targets() {
    let targets: BTreeSet<String> = TARGETS.iter().map(|(name, _)| format!("{name}.hex")).collect();
    let names = files("corpus").into_iter().map(|file| file.file_name().unwrap().to_str().unwrap().to_owned());
    assert_eq!(targets, names.collect());
}

#[test]
fn corpus_is_small() {
    let sizes = TARGETS.iter().flat_map(|(name, _)| corpus(name)).map(|bytes| bytes.len());
    let (count, bytes) = sizes.fold((0, 0), |(count, bytes), size| (count + 1, bytes + size));
    assert!(count > 100 && bytes < 1_000_000, "{count} inputs of {bytes} bytes");
}

#[test]
fn all_corpus_inputs_pass() {
    for (name, target) in TARGETS {
        for (number, bytes) in corpus(name).iter().enumerate() {
            assert!(std::panic::catch_unwind(|| target(bytes)).is_ok(), "corpus/{name}.hex, line {}", number + 1);
        }
    }
}

#[test]
fn regression_inputs_pass() {
    for folder in files("failed") {
        let (_, target) =
            TARGETS.iter().find(|(name, _)| folder.ends_with(name)).expect("a folder named after a target");
        for file in files(&folder) {
            let bytes = std::fs::read(&file).unwrap();
            assert!(std::panic::catch_unwind(|| target(&bytes)).is_ok(), "{}", file.display());
        }
    }
}
