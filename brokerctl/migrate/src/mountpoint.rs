//! The mountpoints that brokerd accepts. Both other brokers put any text before a topic.

const MAX_LEN: usize = 256;

/// The name in a placeholder such as `client_attrs.site`.
pub(super) fn attribute_name(placeholder: &str) -> Option<&str> {
    placeholder.strip_prefix("client_attrs.").filter(|name| is_attribute_name(name))
}

pub(super) fn is_attribute_name(name: &str) -> bool {
    (1..=64).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
}

/// Returns the names of the placeholders. An error has the remedy, but no part of the text.
pub(super) fn check(text: &str) -> Result<Vec<&str>, &'static str> {
    if text.len() > MAX_LEN || text.contains(['+', '#']) || text.contains(char::is_control) {
        return Err("has `+`, `#`, a control character or more than 256 bytes: choose another prefix");
    }
    if text.starts_with('$') && !text.starts_with("${") {
        return Err("topics that begin with `$` belong to brokerd: choose another first level");
    }
    if text.contains("%c") || text.contains("%u") {
        return Err("brokerd refuses `%c` and `%u` here: choose another prefix");
    }
    let why = "brokerd needs a `/` at its end, because the prefix `a` would include `ab`. Add the `/`, also in the rules \
               and clients that name the prefix. If a value supplies the `/`, remove it there";
    let mut names = Vec::new();
    for (_, rest) in text.strip_suffix('/').ok_or(why)?.split('/').filter_map(|level| level.split_once("${")) {
        let is_known = |name| matches!(name, "clientid" | "username") || attribute_name(name).is_some();
        let (name, after) = rest
            .split_once('}')
            .filter(|(name, _)| is_known(name))
            .ok_or("has an unknown placeholder: use `${username}`, `${clientid}` or `${client_attrs.NAME}`")?;
        if after.contains("${") {
            return Err("two placeholders in one level can give two clients the same prefix: put `/` between them");
        }
        names.push(name);
    }
    Ok(names)
}
