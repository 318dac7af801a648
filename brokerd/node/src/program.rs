//! The broker's process: reads the configuration, runs the node, stops it on a signal, and sets the exit code.

use std::io::{stderr, stdout};
use std::ops::ControlFlow;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use brokerd_base::limits;
use brokerd_base::notify::Manager;
use brokerd_base::shutdown::Signals;
use brokerd_base::telemetry::{self, print_line};
use brokerd_config::{Config, Machine, NodeDefaults, Running, Sources};
use rustix::fs::Mode;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::broker::triggers::{ReloadStep, Triggers, WatchedFiles, reload_on_trigger, watch_secret_files};
use crate::broker::{self, Broker, Origin, StartOptions};
use crate::cli::Cli;
use crate::defaults;

/// Status texts for the service manager.
const SERVING: &str = "serving clients";
const NOT_RELOADED: &str = "serving clients, but the last reload failed in part: see the log";

pub fn run() -> ExitCode {
    let (mut cli, archive) = Cli::with_archive();
    // Only this user may read files that the node creates, even in a directory open to others.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let temporary = match cli.ephemeral.then(defaults::temporary_directory).transpose() {
        Ok(directory) => directory,
        Err(why) => {
            telemetry::print_error(&anyhow::Error::msg(why));
            return ExitCode::FAILURE;
        }
    };
    cli.set.splice(..0, temporary.iter().flat_map(|directory| defaults::ephemeral_settings(directory.path())));
    let environment = std::env::vars_os().collect();
    let files = WatchedFiles::for_config(cli.config.clone());
    let running = match cli.start(environment, Machine::here(), &mut stdout(), &mut stderr()) {
        ControlFlow::Continue(running) => running,
        ControlFlow::Break(code) => return ExitCode::from(code),
    };
    let ended = match archive {
        Some(archive) => restore(&cli, &running, &archive),
        None => {
            let files = running.config().node.reload_on_change.then(|| files.with_files(running.reloaded_files()));
            run_node(&cli, &running, files)
        }
    };
    if let Err(error) = &ended {
        telemetry::print_error(error);
    }
    telemetry::finish();
    if ended.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn restore(cli: &Cli, running: &Running, archive: &Path) -> anyhow::Result<()> {
    let config = running.config();
    telemetry::open(&config.log.filter, cli.verbose, config.log.format)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(broker::prepare_restore(origin(cli, running), archive))?;
    let node = &config.node.name;
    print_line(format_args!("{node} imports the archive at its next start: start it before the other nodes"));
    Ok(())
}

fn run_node(cli: &Cli, running: &Running, files: Option<WatchedFiles>) -> anyhow::Result<()> {
    let config = running.config();
    telemetry::open(&config.log.filter, cli.verbose, config.log.format)?;
    log_warnings(config);
    let (before, after) = limits::raise_open_files();
    tracing::debug!(before, after, "open files");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let stop = CancellationToken::new();
        let signals = Signals::install()?;
        let hangups = signal(SignalKind::hangup())?; // install early: otherwise an early SIGHUP would end the process
        tokio::select! {
            () = signals.obey(stop.clone()) => Ok(()),
            served = serve(cli, running, Triggers { hangups: Some(hangups), files }, &stop) => served,
        }
    })
}

fn origin(cli: &Cli, running: &Running) -> Origin {
    let (cli, node) = (cli.clone(), NodeDefaults::of(&running.config().node));
    let read = Arc::new(move || {
        let sources = cli.sources_again(std::env::vars_os().collect(), Machine::here())?;
        Ok(Sources { node_defaults: Some(node.clone()), ..sources })
    });
    Origin { running: running.clone(), read }
}

fn log_warnings(config: &Config) {
    config.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
}

/// Runs the node until `stop` or a fatal error. Scripts read the printed lines: see the README.
async fn serve(cli: &Cli, running: &Running, triggers: Triggers, stop: &CancellationToken) -> anyhow::Result<()> {
    let config = running.config();
    let (manager, secrets) = (Manager::here(), WatchedFiles::for_secrets(running.secret_files()));
    let starting = Broker::start(origin(cli, running), StartOptions::default(), |broker| {
        print_startup_lines(config, broker);
        manager.status("joining the cluster");
    });
    let broker = tokio::select! {
        broker = starting => broker?,
        () = stop.cancelled() => return Ok(()),
    };
    if broker.cluster_address().is_none() {
        print_startup_lines(config, &broker);
    }
    for listener in broker.listeners().iter() {
        print_line(format_args!("mqtt {} listening on {}", listener.id(), listener.config.bind.in_full()));
    }
    print_line("ready");
    manager.ready(SERVING);
    let mut failure = tokio::select! {
        () = stop.cancelled() => None,
        why = broker.failed() => Some(why),
        () = reload_on_trigger(&broker, triggers, |step| report_reload(&manager, step)) => None,
        () = watch_secret_files(&broker, secrets) => None,
        () = manager.watch(async || broker.workers().answer().await) => None,
    };
    manager.stopping();
    if failure.is_none() {
        // The drain ends by itself when it stalls.
        tokio::select! {
            () = broker.drain_before_stop(config.node.drain_on_stop) => {}
            () = manager.extend_stop_timeout(async || stop_status(&broker).await) => {}
        }
        // Without a drain, the operator has chosen to leave the data here.
        if !config.node.drain_on_stop.is_zero() {
            failure = broker.check_stop().await.err();
        }
    }
    let lost = broker.stop_checked().await.err();
    failure.or(lost).map_or(Ok(()), |why| Err(anyhow::anyhow!(why)))
}

async fn stop_status(broker: &Broker) -> String {
    let sessions = broker.workers().count().await.total;
    match broker.workers().count_unmoved_messages().await {
        0 => format!("stopping: {sessions} sessions left"),
        messages => format!("stopping: {sessions} sessions left, and {messages} messages in long queues"),
    }
}

fn report_reload(manager: &Manager, step: ReloadStep) {
    match step {
        ReloadStep::Begun => manager.reloading(),
        ReloadStep::Done => manager.ready(SERVING),
        ReloadStep::Failed => manager.ready(NOT_RELOADED),
    }
}

fn print_startup_lines(config: &Config, broker: &Broker) {
    let (version, node) = (broker::VERSION, &config.node);
    print_line(format_args!("brokerd {version} is node {}, data in {}", node.name, node.data_dir.display()));
    print_line(format_args!("admin listening on {}", broker.admin_endpoint()));
    for (name, listen) in ["health", "http"].into_iter().zip(broker.http_addresses()) {
        if let Some(listen) = listen {
            print_line(format_args!("{name} listening on {}", listen.in_full()));
        }
    }
    match broker.cluster_address() {
        Some(address) => {
            print_line(format_args!("cluster {} listening on {address} (gossip and peers)", config.cluster.name));
        }
        None => print_line("cluster off: no `cluster.secret` (create one with `brokerctl cluster keygen`)"),
    }
}
