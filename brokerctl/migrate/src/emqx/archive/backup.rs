//! A Mnesia backup. It is a `disk_log` of Erlang terms: a header, the schema, and the records of the table.

use std::io::Read;

use super::super::term::{Term, atom};
use super::entries::ReadError;
use super::terms;

/// The start of a log that was closed (`LOGMAGIC` and `CLOSED` in `disk_log.hrl`).
const FILE_MAGIC: [u8; 8] = [1, 2, 3, 4, 99, 88, 77, 11];
/// Follows the size of each item (`BIGMAGICHEAD`).
const ITEM_MAGIC: [u8; 4] = [98, 87, 76, 65];
/// An item of at least this size has an MD5 of its size before it (`MIN_MD5_TERM`).
const MIN_SIZE_WITH_MD5: usize = 65_528;
const MAX_RECORD_SIZE: usize = 1 << 20;

/// Calls `visit` with the number of each record, and its fields after the name of the table. `size` is that of the file.
pub(super) fn for_each_record(
    table: &str,
    size: u64,
    content: &mut dyn Read,
    mut visit: impl FnMut(usize, &[Term]) -> Result<(), String>,
) -> Result<(), ReadError> {
    let invalid = |why: &str| ReadError::Invalid(format!("has a table `{table}` that {why}"));
    let mut content = content.take(size);
    if size > 0 && read_array(&mut content)? != FILE_MAGIC {
        return Err(invalid("is not a complete backup of Mnesia: repeat `emqx ctl data export`"));
    }
    let (mut bytes, mut number) = (Vec::new(), 0);
    while content.limit() > 0 {
        let length = u32::from_be_bytes(read_array(&mut content)?) as usize;
        if read_array(&mut content)? != ITEM_MAGIC {
            return Err(invalid(&format!("is damaged after record {number}: repeat `emqx ctl data export`")));
        }
        let of_next = |why: &str| invalid(&format!("cannot be read: record {} {why}", number + 1));
        if length > MAX_RECORD_SIZE {
            return Err(of_next(&format!("has {length} bytes, and at most {MAX_RECORD_SIZE} are allowed")));
        }
        if length >= MIN_SIZE_WITH_MD5 {
            read_array::<16>(&mut content)?;
        }
        bytes.resize(length, 0);
        content.read_exact(&mut bytes)?;
        let Term::Tuple(record) = terms::decode(&bytes).map_err(|why| of_next(&why))? else {
            return Err(of_next("is not a tuple"));
        };
        match record.split_first() {
            Some((name, _)) if matches!(atom(name), Some("log_header" | "schema")) => {}
            Some((_, fields)) => {
                visit(number + 1, fields).map_err(|why| of_next(&why))?;
                number += 1;
            }
            None => return Err(of_next("is empty")),
        }
    }
    Ok(())
}

fn read_array<const N: usize>(content: &mut impl Read) -> std::io::Result<[u8; N]> {
    let mut bytes = [0; N];
    content.read_exact(&mut bytes).map(|()| bytes)
}
