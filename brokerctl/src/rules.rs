//! Files with access rules, in the format of `auth.acl_file`.

use std::io::Read;
use std::path::Path;

use crate::failure::Failure;

/// Maximum size of a file with rules, in bytes.
const MAX_LENGTH: usize = 200_000;

/// The rules in a file, one per line. `-` is standard input.
pub(crate) fn read(path: &Path) -> Result<Vec<String>, Failure> {
    let wrong = |why: &dyn std::fmt::Display| Failure::Usage(format!("{}: {why}", path.display()));
    let source: Box<dyn Read> = match path.as_os_str() == "-" {
        true => Box::new(std::io::stdin()),
        false => Box::new(std::fs::File::open(path).map_err(|error| wrong(&error))?),
    };
    let mut bytes = Vec::new();
    source.take(MAX_LENGTH as u64 + 1).read_to_end(&mut bytes).map_err(|error| wrong(&error))?;
    if bytes.len() > MAX_LENGTH {
        return Err(wrong(&format!("has more than {MAX_LENGTH} bytes, the limit for rules")));
    }
    let text = files::decode(bytes).map_err(|why| wrong(&why))?;
    Ok(files::lines(&text).map(|(_, line)| line.to_owned()).collect())
}
