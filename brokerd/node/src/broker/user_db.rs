//! Connects the user database to its directory, to the other nodes, and to the workers that close connections.

use std::collections::HashSet;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use brokerd_access::identities::{Identities, Peers, Review};
use brokerd_base::alarms::{AlarmCause, Board, Description, command_with_name};
use brokerd_base::datadir::Entry;
use brokerd_base::registry::Boxed;
use brokerd_engine::worker::Workers;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const REPORT_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn open(identities: &Identities, data_dir: &Path) -> anyhow::Result<()> {
    let begun = Instant::now();
    let directory = Entry::Identities.path(data_dir);
    let wrong = |error: &dyn std::fmt::Display| anyhow::anyhow!("auth.identities: {}: {error}", directory.display());
    DirBuilder::new().recursive(true).mode(0o700).create(&directory).map_err(|error| wrong(&error))?;
    identities.start_thread().map_err(|error| wrong(&error))?;
    let (table, place) = (identities.clone(), directory.clone());
    let opened = identities.spawn(async move { table.open(&place).await }).await?;
    let rows = opened.map_err(|error| wrong(&error))?;
    tracing::info!(rows, millis = begun.elapsed().as_millis(), "loaded the user database");
    Ok(())
}

struct Reviewer(Workers);

impl Review for Reviewer {
    fn review(&self, names: HashSet<Box<str>>) -> Boxed<'_, u64> {
        Box::pin(async move { self.0.review_users(names).await.closed })
    }
    fn review_clients(&self, client_ids: HashSet<Box<str>>) -> Boxed<'_, u64> {
        Box::pin(async move { self.0.review_clients(client_ids).await.closed })
    }
    fn review_banned(&self) -> Boxed<'_, u64> {
        Box::pin(async move { self.0.review_banned().await.closed })
    }
    fn review_all(&self) -> Boxed<'_, u64> {
        Box::pin(async move { self.0.review().await.closed })
    }
}

pub(super) async fn set_reviewer(identities: &Identities, workers: &Workers) {
    identities.review_with(Arc::new(Reviewer(workers.clone()))).await;
}

pub(super) async fn run(
    identities: Identities,
    peers: Option<Arc<dyn Peers>>,
    alarms: Arc<Board>,
    stop: CancellationToken,
) {
    let in_step = async {
        match peers {
            Some(peers) => identities.keep_in_step(peers).await,
            None => std::future::pending().await,
        }
    };
    let tell = async {
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            let found = identities.made_twice().into_iter().map(|name| {
                let what = Description::new(
                    format!("the user `{name}` was created on two nodes during a network partition"),
                    "The later user stays, and the credentials of the earlier one are refused. Give the client \
                     those of the later one.",
                );
                let next = command_with_name("brokerctl users show", &name, "brokerctl users list");
                AlarmCause::warning("made_twice", &name, what, next)
            });
            alarms.report("identities", found.collect(), Instant::now());
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = tell => {}
        () = in_step => {}
        () = identities.note_uses() => {}
        () = identities.write_bans() => {}
        () = identities.watch_ends() => {}
    }
    identities.write_before_stop().await;
}
