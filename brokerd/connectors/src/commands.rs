//! Operator commands for a bridge. Each function returns `None` if this node does not run the bridge.

use std::time::Duration;

use bridge::{Failure, Machine};
use brokerd_config::{Bridge, Target};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::remote::Remote;
use super::target::Sink;
use super::{Bridges, Phase, RunningBridge};

/// `brokerctl` waits a little longer than this.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const NOT_READY: &str = "it has no session yet";

impl RunningBridge {
    async fn with_machine<T: Send + 'static>(&self, ask: impl FnOnce(&mut Machine) -> T + Send + 'static) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        let order = move |machine: &mut Machine| {
            if !answer.is_closed() {
                drop(answer.send(ask(machine)));
            }
        };
        self.commands.try_send(Box::new(order)).ok()?;
        timeout(COMMAND_TIMEOUT, answered).await.ok()?.ok()
    }

    /// A second connection with the same client id would end the first, so the bridge itself connects, without backoff.
    async fn test_broker(&self) -> Result<(), String> {
        self.with_machine(Machine::try_now).await.ok_or(NOT_READY)?;
        loop {
            match self.with_machine(|machine| machine.verdict()).await.ok_or(NOT_READY)? {
                Some(verdict) => return verdict,
                None => sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn test_sink(&self) -> Result<(), String> {
        try_addresses(&self.bridge).await.map_err(|failure| failure.why)?;
        self.with_machine(|machine| machine.stall()).await.flatten().map_or(Ok(()), Err)
    }
}

/// Returns the failure of the first address if none works.
async fn try_addresses(bridge: &Bridge) -> Result<(), Failure> {
    let mut first = None;
    for address in bridge.addresses.iter().filter(|address| address.target != Target::Rules) {
        match Box::pin(async { Sink::connect(bridge, address).await?.probe().await }).await {
            Ok(()) => return Ok(()),
            Err(failure) => first = first.or(Some(failure)),
        }
    }
    first.map_or(Ok(()), Err)
}

impl Bridges {
    fn find_local(&self, name: &str) -> Option<std::sync::Arc<RunningBridge>> {
        let running = self.all().into_iter().find(|running| running.bridge.name == name)?;
        (running.status.state().phase != Phase::Elsewhere).then_some(running)
    }

    /// Runs a function on the bridge's state machine.
    pub async fn order<T: Send + 'static>(
        &self,
        name: &str,
        order: impl FnOnce(&mut Machine) -> Result<T, &'static str> + Send + 'static,
    ) -> Option<Result<T, &'static str>> {
        Some(self.find_local(name)?.with_machine(order).await.unwrap_or(Err(NOT_READY)))
    }

    /// Moves the first waiting message to the dead-letter queue.
    pub async fn skip(&self, name: &str) -> Option<Result<(), &'static str>> {
        let waiting = self.shared.workers.bridge_queue(&self.find_local(name)?.bridge.session()).await?.waiting;
        self.order(name, move |machine| machine.skip(waiting)).await
    }

    /// Tests the connection and the login of a bridge that need not run. It uses another client id and a clean session, so
    /// that a running bridge keeps its connection and its session.
    ///
    /// # Errors
    /// Why the bridge would not work.
    pub async fn probe(&self, bridge: &Bridge) -> Result<(), String> {
        let limits = *self.shared.limits.lock();
        let trying = async {
            if bridge.target != Target::Mqtt {
                return try_addresses(bridge).await;
            }
            let client_id = format!("{}-test", bridge.client_id);
            let bridge = Bridge { client_id, clean_session: true, state_topic: None, ..bridge.clone() };
            let mut first = None;
            for address in &bridge.addresses {
                match Box::pin(Remote::connect(&bridge, address, limits, false)).await {
                    Ok(remote) => {
                        remote.link.close().await;
                        return Ok(());
                    }
                    Err(failure) => first = first.or(Some(failure)),
                }
            }
            first.map_or(Ok(()), Err)
        };
        let late = |_| format!("no answer within {} s", COMMAND_TIMEOUT.as_secs());
        timeout(COMMAND_TIMEOUT, trying).await.map_err(late)?.map_err(|failure| failure.why)
    }

    /// Tests what the bridge needs: the login, its subscriptions, the permission to insert.
    pub async fn test(&self, name: &str) -> Option<Result<(), String>> {
        let running = self.find_local(name)?;
        let testing = async {
            if running.bridge.target == Target::Mqtt { running.test_broker().await } else { running.test_sink().await }
        };
        let tested = timeout(COMMAND_TIMEOUT, testing).await;
        Some(tested.unwrap_or_else(|_| Err(format!("no answer within {} s", COMMAND_TIMEOUT.as_secs()))))
    }
}
