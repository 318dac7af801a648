//! Bridges to other MQTT brokers, HTTP servers and databases. In this broker, a bridge is an MQTT client with a kept
//! session. It acknowledges a message there once the other side has acknowledged it. So the session is its queue, and the
//! bridge itself keeps nothing. All bridges share one thread, and no worker waits for it.

mod due;
mod link;
mod mark;
mod relay;
mod runner;
mod sink;
mod status;
mod there;
mod watch;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use mqtt::codec::Limits;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::BackgroundThread;
use crate::alarms::Board;
use crate::config::{self, Config, Target};
use crate::listener::Listener;
use crate::registry::Boxed;
use crate::worker::Workers;
use mark::Mark;
use runner::Runner;
use sink::Server;
use status::Status;
pub use status::{Phase, State};

/// How long the start waits for the sessions of all bridges.
const PREPARATION: Duration = Duration::from_secs(5);
/// How long a test may take. `brokerctl` waits a little longer.
const TEST: Duration = Duration::from_secs(3);

/// Decides whether this node runs the bridge with this session. The nodes of a cluster take turns.
pub type IsHere = Arc<dyn Fn(Arc<str>) -> Boxed<'static, bool> + Send + Sync>;

/// The bridges of this node. Dropping it ends them.
pub struct Bridges {
    thread: BackgroundThread,
    all: Vec<(config::Bridge, Arc<Status>)>,
    runners: Mutex<Vec<Runner>>,
    workers: Workers,
}

impl Bridges {
    /// Returns `None` if there are no bridges.
    ///
    /// # Errors
    /// The system refuses another thread.
    pub fn new(config: &Config, workers: &Workers, is_here: &IsHere) -> io::Result<Option<Arc<Self>>> {
        if config.bridges.is_empty() {
            return Ok(None);
        }
        let (listener, mqtt) = (Listener::of_bridges(), &config.mqtt);
        let limits = Limits {
            max_packet_size: mqtt.max_packet_size,
            max_topic_len: usize::from(mqtt.max_topic_len),
            max_filter_len: usize::from(mqtt.max_subscription_len),
            max_topic_levels: usize::from(mqtt.max_topic_levels),
            max_user_properties: mqtt.max_user_properties,
        };
        let all: Vec<_> = config.bridges.iter().map(|bridge| (bridge.clone(), Arc::<Status>::default())).collect();
        let runner = |(bridge, status): &(config::Bridge, Arc<Status>)| Runner {
            mark: Mark::new(bridge),
            bridge: bridge.clone(),
            status: status.clone(),
            workers: workers.clone(),
            listener: listener.clone(),
            is_here: is_here.clone(),
            limits,
            receive_maximum: mqtt.receive_maximum,
            is_prepared: false,
            is_subscribed: false,
            is_plain: false,
            most: sink::MOST_MESSAGES,
        };
        let runners = Mutex::new(all.iter().map(runner).collect());
        let thread = BackgroundThread::start("bridges")?;
        Ok(Some(Arc::new(Self { thread, all, runners, workers: workers.clone() })))
    }

    /// The files that a bridge could not use, for `--check-config`. A running bridge reads them again for each
    /// connection, so they do not prevent the start.
    #[must_use]
    pub fn problems(config: &Config) -> Vec<String> {
        config.bridges.iter().flat_map(there::problems).collect()
    }

    /// Begins to run the bridges. Their sessions exist when this returns, so no message is missing in them.
    pub async fn start(self: &Arc<Self>, tasks: &TaskTracker, alarms: Arc<Board>, stop: CancellationToken) {
        let runners = std::mem::take(&mut *self.runners.lock());
        let mut preparing = JoinSet::new();
        let runtime = self.thread.runtime();
        for mut runner in runners {
            let (stop, name) = (stop.clone(), runner.bridge.name.clone());
            let (ready, is_ready) = tokio::sync::oneshot::channel();
            let running = crate::boxed(async move {
                if runner.is_here().await
                    && let Err(why) = runner.prepare().await
                {
                    tracing::warn!(bridge = name, why, "the bridge has no session yet");
                }
                let _ = ready.send(()); // the start may have gone on
                runner.run(stop).await;
            });
            tasks.spawn_on(running, runtime);
            preparing.spawn(crate::boxed(async { is_ready.await.unwrap_or_default() }));
        }
        let _ = tokio::time::timeout(PREPARATION, preparing.join_all()).await; // the rest follows soon
        tasks.spawn_on(crate::boxed(watch::run(self.clone(), alarms, stop)), runtime);
    }

    /// Gives up the first message that waits for a bridge. Returns `None` if this node does not run the bridge.
    pub fn skip(&self, name: &str) -> Option<Result<(), &'static str>> {
        let (_, status) = self.all.iter().find(|(bridge, _)| bridge.name == name)?;
        (status.state().phase != Phase::Elsewhere).then(|| status.skip())
    }

    /// Connects and logs in, but moves no message. Returns `None` if this node does not run the bridge.
    pub async fn test(&self, name: &str) -> Option<Result<(), String>> {
        let (bridge, status) = self.all.iter().find(|(bridge, _)| bridge.name == name)?;
        let phase = status.state().phase;
        let testing = async {
            match bridge.target {
                // A second connection with the same client id would end the first one.
                Target::Mqtt if phase == Phase::Up => Ok(()),
                Target::Mqtt => there::test(bridge).await,
                _ => Server::test(bridge).await,
            }
        };
        if phase == Phase::Elsewhere {
            return None;
        }
        let tested = timeout(TEST, testing).await;
        Some(tested.unwrap_or_else(|_| Err(format!("no answer within {} s", TEST.as_secs()))))
    }

    /// Counts the messages that wait now. Each bridge has them in its session.
    pub(crate) async fn count_waiting(&self) {
        for (bridge, status) in &self.all {
            if status.state().phase != Phase::Elsewhere
                && let Some(view) = self.workers.client(&bridge.session()).await
            {
                status.queue(view.enqueued_msgs + view.inflight, view.enqueued_bytes, view.dropped_msgs);
            }
        }
    }

    /// The name, the address and the state of each bridge.
    pub fn states(&self) -> impl Iterator<Item = (&str, String, State)> {
        self.all.iter().map(|(bridge, status)| (&*bridge.name, bridge.address(), status.state()))
    }
}
