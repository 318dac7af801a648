//! `brokerctl data export`: writes a complete archive, or no file at all.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::task::Poll;

use serde::Serialize;
use tempfile::{Builder, NamedTempFile};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::exporter::{ExportSummary, Exporter};
use crate::args::{Format, GlobalArgs};
use crate::failure::Failure;
use crate::output::json;
use crate::session::CommandContext;
use files::words::printable;

#[derive(Serialize)]
struct ExportResult<'a> {
    file: &'a Path,
    bytes: u64,
    nodes: &'a [String],
}

pub(super) async fn export(session: &mut CommandContext<'_>, path: &Path, skip_down: bool) -> Result<(), Failure> {
    write_archive(session, path, async |global, out, err| Exporter::new(global, skip_down, out, err).run().await).await
}

/// `read` gets the writers for the archive and for messages.
pub(crate) async fn write_archive(
    session: &mut CommandContext<'_>,
    path: &Path,
    read: impl AsyncFnOnce(&GlobalArgs, &mut dyn Write, &mut dyn Write) -> Result<ExportSummary, Failure>,
) -> Result<(), Failure> {
    let CommandContext { global, out, err, is_terminal } = session;
    if path.as_os_str() == "-" {
        if *is_terminal && io::stdout().is_terminal() {
            return Err(Failure::Usage("an archive is binary: give a file name, or redirect the output".into()));
        }
        let ExportSummary { bytes, nodes } = read(global, &mut **out, &mut **err).await?;
        out.flush().map_err(|error| cannot_write(path, &error))?;
        return Ok(writeln!(err, "wrote {bytes} bytes from {}", printable(&nodes.join(", ")))?);
    }
    if path.exists() {
        return Err(already_exists(path));
    }
    // An interrupted export must not leave a partial backup behind.
    let signals = catch_signals();
    let mut file = create(path).map_err(|error| cannot_write(path, &error))?;
    let ExportSummary { bytes, nodes } = tokio::select! {
        written = read(global, &mut file, &mut **err) => written?,
        () = interrupted(signals) => return Err(Failure::Failed("the export was interrupted: nothing was written".into())),
    };
    persist(file, path)?;
    match global.output {
        Format::Json => json(*out, &ExportResult { file: path, bytes, nodes: &nodes }),
        Format::Table => {
            let (file, nodes) = (path.display().to_string(), nodes.join(", "));
            Ok(writeln!(out, "wrote {} ({bytes} bytes) from {}", printable(&file), printable(&nodes))?)
        }
    }
}

/// A temporary file beside the target. Only its owner can read it, because it contains messages and password hashes.
fn create(path: &Path) -> io::Result<NamedTempFile> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    Builder::new().prefix(&format!("{name}.")).suffix(".partial").tempfile_in(directory(path))
}

fn directory(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Renames the file, unless another export has created the target meanwhile.
fn persist(file: NamedTempFile, path: &Path) -> Result<(), Failure> {
    file.as_file().sync_all().map_err(|error| cannot_write(path, &error))?;
    file.persist_noclobber(path).map_err(|failed| match failed.error.kind() {
        io::ErrorKind::AlreadyExists => already_exists(path),
        _ => cannot_write(path, &failed.error),
    })?;
    let synced = File::open(directory(path)).and_then(|directory| directory.sync_all());
    synced.map_err(|error| cannot_write(path, &error))
}

/// Catches signals from now on, so that they do not end the process at once.
fn catch_signals() -> Vec<Signal> {
    let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
    kinds.into_iter().filter_map(|kind| signal(kind).ok()).collect()
}

async fn interrupted(mut signals: Vec<Signal>) {
    std::future::poll_fn(|cx| {
        let is_any = signals.iter_mut().any(|signal| signal.poll_recv(cx).is_ready());
        if is_any { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

fn already_exists(path: &Path) -> Failure {
    Failure::Failed(format!("`{}` already exists", path.display()))
}

fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    Failure::Failed(format!("cannot write `{}`: {error}", path.display()))
}
