//! Configuration keys that have a new name. Nodes accept both names, and report both to scripts.

/// The old name, then the new one.
pub const KEYS: [(&str, &str); 4] = [
    ("cluster.away_queue", "cluster.offline_queue"),
    ("cluster.away_time", "cluster.offline_time"),
    ("http.people_file", "http.users_file"),
    ("persistence.copies", "persistence.replicas"),
];
