//! rumqttc, a client that many Rust programs use, with a task that runs its event loop. Does not resubscribe by itself.

use std::net::SocketAddr;

use rumqttc::{AsyncClient, Event, MqttOptions, Packet, QoS, v5};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::wait::within_max_wait;

#[derive(Debug, PartialEq, Eq)]
pub enum ClientEvent {
    Connected {
        session_present: bool,
    },
    Subscribed,
    Acknowledged,
    Completed,
    Message {
        topic: String,
        payload: Vec<u8>,
    },
    /// The event loop ended with this error.
    Failed(String),
}

#[derive(Debug)]
pub struct ClientV4 {
    pub client: AsyncClient,
    events: Events,
}

#[derive(Debug)]
pub struct ClientV5 {
    pub client: v5::AsyncClient,
    events: Events,
}

#[derive(Debug)]
struct Events {
    event_rx: mpsc::Receiver<ClientEvent>,
    task: JoinHandle<()>,
}

impl Drop for Events {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Events {
    async fn next(&mut self) -> ClientEvent {
        within_max_wait("rumqttc reports something", self.event_rx.recv()).await.expect("the event loop has ended")
    }
}

impl ClientV4 {
    pub async fn connect(broker: SocketAddr, id: &str, clean: bool) -> (Self, bool) {
        let mut options = MqttOptions::new(id, broker.ip().to_string(), broker.port());
        options.set_clean_session(clean);
        options.set_inflight(16); // mosquitto 2.0.11 miscounts above its own limit of 20
        let (client, mut event_loop) = AsyncClient::new(options, 64);
        let (seen_tx, event_rx) = mpsc::channel(1024);
        let task = tokio::spawn(async move {
            loop {
                let polled = event_loop.poll().await;
                let is_end = polled.is_err();
                let seen = polled.map_or_else(|error| Some(ClientEvent::Failed(error.to_string())), convert_v4);
                let Some(seen) = seen else { continue };
                if seen_tx.send(seen).await.is_err() || is_end {
                    return;
                }
            }
        });
        let mut events = Events { event_rx, task };
        let session_present = expect_connack(&events.next().await);
        (Self { client, events }, session_present)
    }

    pub async fn subscribe(&mut self, filter: &str, qos: QoS) {
        self.client.subscribe(filter, qos).await.expect("a running event loop");
        assert_eq!(self.events.next().await, ClientEvent::Subscribed);
    }

    pub async fn next(&mut self) -> ClientEvent {
        self.events.next().await
    }
}

impl ClientV5 {
    /// Connects. A session that is not clean is kept for an hour.
    pub async fn connect(broker: SocketAddr, id: &str, clean: bool) -> (Self, bool) {
        let mut options = v5::MqttOptions::new(id, broker.ip().to_string(), broker.port());
        options.set_clean_start(clean);
        options.set_session_expiry_interval((!clean).then_some(3600));
        let (client, mut event_loop) = v5::AsyncClient::new(options, 64);
        let (seen_tx, event_rx) = mpsc::channel(1024);
        let task = tokio::spawn(async move {
            loop {
                let polled = event_loop.poll().await;
                let is_end = polled.is_err();
                let seen = polled.map_or_else(|error| Some(ClientEvent::Failed(error.to_string())), convert_v5);
                let Some(seen) = seen else { continue };
                if seen_tx.send(seen).await.is_err() || is_end {
                    return;
                }
            }
        });
        let mut events = Events { event_rx, task };
        let session_present = expect_connack(&events.next().await);
        (Self { client, events }, session_present)
    }

    pub async fn subscribe(&mut self, filter: &str, qos: v5::mqttbytes::QoS) {
        self.client.subscribe(filter, qos).await.expect("a running event loop");
        assert_eq!(self.events.next().await, ClientEvent::Subscribed);
    }

    pub async fn next(&mut self) -> ClientEvent {
        self.events.next().await
    }
}

fn expect_connack(seen: &ClientEvent) -> bool {
    match seen {
        ClientEvent::Connected { session_present } => *session_present,
        other => panic!("a CONNACK was expected, this came: {other:?}"),
    }
}

fn convert_v4(event: Event) -> Option<ClientEvent> {
    let Event::Incoming(packet) = event else { return None };
    Some(match packet {
        Packet::ConnAck(connack) => ClientEvent::Connected { session_present: connack.session_present },
        Packet::SubAck(_) => ClientEvent::Subscribed,
        Packet::PubAck(_) => ClientEvent::Acknowledged,
        Packet::PubComp(_) => ClientEvent::Completed,
        Packet::Publish(publish) => ClientEvent::Message { topic: publish.topic, payload: publish.payload.to_vec() },
        _ => return None,
    })
}

fn convert_v5(event: v5::Event) -> Option<ClientEvent> {
    use v5::mqttbytes::v5::Packet;
    let v5::Event::Incoming(packet) = event else {
        return None;
    };
    Some(match packet {
        Packet::ConnAck(connack) => ClientEvent::Connected { session_present: connack.session_present },
        Packet::SubAck(_) => ClientEvent::Subscribed,
        Packet::PubAck(_) => ClientEvent::Acknowledged,
        Packet::PubComp(_) => ClientEvent::Completed,
        Packet::Publish(publish) => ClientEvent::Message {
            topic: String::from_utf8(publish.topic.to_vec()).expect("a topic of UTF-8"),
            payload: publish.payload.to_vec(),
        },
        _ => return None,
    })
}
