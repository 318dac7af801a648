//! An export has certificates and keys in the place of their paths. brokerd needs them as files.

use super::super::directory::Directory;
use super::super::report::Remark;
use super::node::{Node, Value};
use crate::error::Error;

const KEYS: [&str; 3] = ["cacertfile", "certfile", "keyfile"];
const MAX_FILES: usize = 1000;

/// Writes each of them into the directory, and puts its path into the setting.
pub(super) fn extract(config: &mut Node, directory: &Directory) -> Result<(), Error> {
    extract_below(config, "", directory, &mut 0)
}

fn extract_below(node: &mut Node, key: &str, directory: &Directory, count: &mut usize) -> Result<(), Error> {
    match &mut node.value {
        Value::Object(fields) => fields.iter_mut().try_for_each(|(key, it)| extract_below(it, key, directory, count)),
        Value::List(items) => items.iter_mut().try_for_each(|item| extract_below(item, "", directory, count)),
        Value::Text(text) if KEYS.contains(&key) && text.contains("-----BEGIN ") => {
            *count += 1;
            if *count > MAX_FILES {
                return Err(Remark::at(&node.place, format!("there are more than {MAX_FILES} certificates")).into());
            }
            // No part of the name comes from the input.
            let name = format!("tls-{count}-{key}.pem");
            directory.write(&name, text, 0o600)?;
            *text = directory.path.join(name).display().to_string();
            Ok(())
        }
        Value::Text(_) | Value::Null => Ok(()),
    }
}
