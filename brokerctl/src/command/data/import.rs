use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use proto::admin::Piece;
use serde::Serialize;

use crate::api::Api;
use crate::args::Format;
use crate::failure::Failure;
use crate::output::json;
use crate::session::CommandContext;

const CHUNK_SIZE: u64 = 128 << 10;

#[derive(Serialize)]
struct ImportCounts {
    sessions: u64,
    messages: u64,
    retained: u64,
    delayed: u64,
    identities: u64,
    skipped: u64,
}

pub(super) async fn import(session: &mut CommandContext<'_>, path: &Path) -> Result<(), Failure> {
    session.refuse_node_flag("an import goes to the node at --endpoint: leave out --node")?;
    let source = open(path)?;
    let mut api = Api::connect(&session.global).await?;
    let reply = api.import(read_chunks(source)).await.map_err(|failure| match failure {
        Failure::Failed(why) => Failure::Failed(format!("cannot import `{}`: {why}", path.display())),
        other => other,
    })?;
    let contents = reply.contents.unwrap_or_default();
    let imported = ImportCounts {
        sessions: contents.sessions,
        messages: contents.messages,
        retained: contents.retained,
        delayed: contents.delayed,
        identities: contents.identities,
        skipped: reply.skipped,
    };
    if session.global.output == Format::Json {
        return json(session.out, &imported);
    }
    let ImportCounts { sessions, messages, retained, delayed, identities, skipped } = imported;
    writeln!(
        session.out,
        "imported {sessions} sessions with {messages} messages, {retained} retained and {delayed} delayed messages, and \
         {identities} entries of users, groups, rules, bans and administrators"
    )?;
    if skipped > 0 {
        writeln!(
            session.err,
            "{skipped} sessions were skipped, because their clients have newer ones, with a clean start or as another user, \
             or with another mountpoint"
        )?;
    }
    Ok(())
}

/// Opens standard input or a regular file. Reading a device could block forever.
fn open(path: &Path) -> Result<Box<dyn Read + Send>, Failure> {
    if path.as_os_str() == "-" {
        return Ok(Box::new(io::stdin()));
    }
    let opened = File::open(path).and_then(|file| file.metadata().map(|meta| (file, meta)));
    let (file, meta) = opened.map_err(|error| Failure::Failed(format!("cannot read `{}`: {error}", path.display())))?;
    if !meta.is_file() {
        return Err(Failure::Failed(format!("cannot import `{}`: it is not a regular file", path.display())));
    }
    Ok(Box::new(file))
}

/// A read error ends the stream early, and the broker then rejects the incomplete archive.
fn read_chunks(mut source: Box<dyn Read + Send>) -> impl Iterator<Item = Piece> + Send + 'static {
    std::iter::from_fn(move || {
        let mut bytes = Vec::new();
        (&mut source).take(CHUNK_SIZE).read_to_end(&mut bytes).ok()?;
        (!bytes.is_empty()).then(|| Piece { bytes, ..Piece::default() })
    })
}
