//! Former entries of the data directory.

use std::fs;
use std::path::Path;

use serde_json::Value;

/// Releases 0.4.0 and 0.5.0 left this after a crash, to keep still earlier ones out.
const ROLLBACK_GUARD: &str = "calendar/start-and-stop-a-later-brokerd-before-a-rollback";

/// Removes what no release reads any more. Files of the operator stay. After an error, the next start tries again.
pub fn remove_leftovers(data_dir: &Path) {
    if fs::remove_dir(data_dir.join(ROLLBACK_GUARD)).is_ok() {
        let _ = fs::remove_dir(data_dir.join("calendar"));
    }
    let _ = fs::remove_file(data_dir.join("store/overflow-ballast"));
    // Release 0.2.0 numbered its replicas from the start of its process. A longer number is more likely a date.
    let copies = data_dir.join("copies");
    let is_replica = |name: &str| name.len() < 6 && name.bytes().all(|byte| byte.is_ascii_digit());
    for entry in fs::read_dir(&copies).into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_some_and(is_replica) && entry.path().join("owner.lock").exists() {
            let _ = fs::remove_dir_all(entry.path());
            let _ = fs::remove_dir(&copies); // succeeds once it is empty
        }
    }
}

/// The newest view in a file `view` from before Raft. A view that the node has accepted in Paxos may have been chosen,
/// so it comes first. Only the view that switched to Raft has a `group`.
#[must_use]
pub fn last_decision(view_file: &str) -> Option<Value> {
    let file: Value = serde_json::from_str(view_file).ok()?;
    [&file["acceptor"]["accepted"][1], &file["view"]].into_iter().find(|view| view.is_object()).cloned()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_leftovers_of_the_node_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        for name in [ROLLBACK_GUARD, "copies/7/owner.lock", "copies/8/notes", "copies/20261231/owner.lock"] {
            fs::create_dir_all(path(name)).unwrap();
        }
        remove_leftovers(directory.path());
        let exist = ["calendar", "copies/7", "copies/8", "copies/20261231"].map(|name| path(name).exists());
        assert_eq!(exist, [false, false, true, true]);
    }

    #[test]
    fn accepted_view_comes_before_the_learned_one() {
        let number = |accepted: &str| {
            let file = format!(r#"{{"view":{{"number":5}},"acceptor":{{"promised":[1,7],"accepted":{accepted}}}}}"#);
            last_decision(&file).unwrap()["number"].as_u64()
        };
        assert_eq!([number("null"), number(r#"[[1,7],{"number":6}]"#)], [Some(5), Some(6)]);
        assert_eq!(last_decision(r#"{"view":null}"#), None);
    }
}
