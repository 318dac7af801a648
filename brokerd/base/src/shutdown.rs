//! Turns SIGINT and SIGTERM into a cancellation token. The second signal ends the process.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// The signals that ask a process to stop. After `install`, they no longer end the process by themselves.
#[derive(Debug)]
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// Installs the signal handlers. Needs a tokio runtime with I/O.
    pub fn install() -> io::Result<Self> {
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    /// Cancels the token at the first signal. The second one exits the process with 128 plus its number, as shells
    /// expect, because the user does not want to wait. This runs as long as the process, so the owner of the runtime
    /// spawns it.
    pub async fn obey(self, token: CancellationToken) {
        self.handle_with(token, |code| std::process::exit(code)).await;
    }

    async fn handle_with(mut self, token: CancellationToken, exit: impl FnOnce(i32)) {
        let first = self.next().await;
        tracing::info!(signal = first.as_raw_value(), "stopping; a second signal stops at once");
        token.cancel();
        let second = self.next().await;
        exit(128 + second.as_raw_value());
    }

    async fn next(&mut self) -> SignalKind {
        tokio::select! {
            _ = self.interrupt.recv() => SignalKind::interrupt(),
            _ = self.terminate.recv() => SignalKind::terminate(),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]

    use rustix::process::{Signal, getpid, kill_process};

    use super::*;

    /// One test, because a signal reaches every listener in the process.
    #[tokio::test]
    async fn second_signal_exits_at_once() {
        let (token, (code_tx, mut code_rx)) = (CancellationToken::new(), tokio::sync::oneshot::channel());
        let signals = Signals::install().unwrap();
        tokio::spawn(signals.handle_with(token.clone(), |code| code_tx.send(code).unwrap()));
        assert!(!token.is_cancelled());
        kill_process(getpid(), Signal::TERM).unwrap();
        token.cancelled().await;
        assert!(code_rx.try_recv().is_err(), "one signal does not exit");
        kill_process(getpid(), Signal::INT).unwrap();
        assert_eq!(code_rx.await, Ok(128 + 2));
    }
}
