//! Unsupported arguments of `emqx_ctl`, for commands that brokerctl has. They are refused instead of ignored, because
//! some of them restrict a command.

const RATE_HINT: &str = "is called --rate, which applies to clients and then to their sessions";
const NO_RPC: &str = "is not needed: each node moves its clients on its own";
const SESSION_THRESHOLD_HINT: &str = "does not exist here: the same thresholds apply to connected clients and offline sessions. Use \
                           `brokerctl rebalance plan --absolute 1000`";
const NO_PURGE: &str = "does not exist here: delete single sessions with `brokerctl sessions delete`";
const FULL_ARCHIVE: &str = "does not exist here: an archive always contains all data, and no configuration";
const RELOAD_HINT: &str = "is not needed: `brokerctl conf reload` always applies the whole file";

const ARGUMENT_HINTS: &[(&str, &str, &str)] = &[
    ("conf reload", "--merge", RELOAD_HINT),
    ("conf reload", "--replace", RELOAD_HINT),
    ("conf show", "--namespace", "does not exist here: all tenants have the same configuration"),
    ("data export", "--dir", "is part of the file name: run `brokerctl data export /backup/monday.brokerd`"),
    ("data export", "--root-keys", FULL_ARCHIVE),
    ("data export", "--table-sets", FULL_ARCHIVE),
    ("rebalance start", "--abs-sess-threshold", SESSION_THRESHOLD_HINT),
    ("rebalance start", "--conn-evict-rpc-timeout", NO_RPC),
    ("rebalance start", "--purge", NO_PURGE),
    ("rebalance start", "--purge-rate", NO_PURGE),
    ("rebalance start", "--redirect-to", "is the setting `node.server_reference` of the other nodes"),
    ("rebalance start", "--rel-sess-threshold", SESSION_THRESHOLD_HINT),
    ("rebalance start", "--sess-evict-rate", RATE_HINT),
    ("rebalance start", "--sess-evict-rpc-timeout", NO_RPC),
    (
        "rebalance start",
        "--wait-health-check",
        "is the setting `node.drain_wait` of the node: a drain waits that long for load balancers",
    ),
    ("rebalance start", "--wait-takeover", "is not needed: a session follows its client to any node"),
];

/// `before` are the words in front of the argument.
pub(super) fn replacement_hint(before: &[&str], unknown: &str) -> Option<String> {
    let is_meant = |(command, argument, _): &&(&str, &str, &str)| {
        let words: Vec<&str> = command.split(' ').collect();
        *argument == unknown && before.windows(words.len()).any(|part| part == words)
    };
    let (command, argument, said) = ARGUMENT_HINTS.iter().find(is_meant)?;
    Some(format!("`{command} {argument}` of emqx_ctl {said}"))
}

#[cfg(test)]
pub(super) fn all_hints() -> impl Iterator<Item = (String, &'static str)> {
    ARGUMENT_HINTS.iter().map(|(command, flag, said)| (format!("{command} {flag} 1"), *said))
}
