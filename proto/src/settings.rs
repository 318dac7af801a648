//! The keys of the configuration in which nodes normally differ.

/// Whether a key names a file or a directory.
#[must_use]
pub fn is_path(key: &str) -> bool {
    const KEYS: [&str; 9] =
        ["certificate", "client_ca", "crl", "key", "path", "socket", "tls_ca", "tls_certificate", "tls_key"];
    let last = key.rsplit('.').next().unwrap_or_default();
    // In a bridge, these two are templates.
    let is_template = key.starts_with("bridges.") && matches!(last, "key" | "path");
    last.ends_with("_file") || last.ends_with("_dir") || KEYS.contains(&last) && !is_template
}

/// Whether a key is a name, a path or an address of the node itself.
#[must_use]
pub fn belongs_to_node(key: &str) -> bool {
    const KEYS: [&str; 6] =
        ["node.name", "node.zone", "node.server_reference", "cluster.advertise", "cluster.seeds", "http.hosts"];
    is_path(key) || KEYS.contains(&key) || key.ends_with(".bind") || key.ends_with(".listen")
}
