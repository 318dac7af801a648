//! Scenarios as lists of steps, which print as sentences. A scenario that fails prints its steps so far.

use std::collections::HashMap;
use std::fmt;

use super::Sandbox;
use crate::packet::Connect;
use crate::raw::Raw;

/// Nodes have numbers, and clients have names.
#[derive(Clone, Debug)]
pub enum Step {
    /// An MQTT 5 client connects with a persistent session. It may still be connected to another node.
    Connect(usize, &'static str),
    Disconnect(&'static str),
    /// The client loses its connection.
    Abort(&'static str),
    /// The client subscribes at a QoS, and waits for SUBACK.
    Subscribe(&'static str, &'static str, u8),
    /// The client unsubscribes, and waits for UNSUBACK.
    Unsubscribe(&'static str, &'static str),
    /// The client publishes a payload at a QoS, and waits for the final acknowledgement.
    Publish(&'static str, &'static str, &'static str, u8),
    /// The client receives exactly this message next, and acknowledges it.
    Expect(&'static str, &'static str, &'static str),
    ExpectNothing(&'static str),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connect(node, client) => write!(f, "{client} connects to node {node}"),
            Self::Disconnect(client) => write!(f, "{client} disconnects"),
            Self::Abort(client) => write!(f, "{client} is cut off"),
            Self::Subscribe(client, filter, qos) => write!(f, "{client} subscribes to `{filter}` at QoS {qos}"),
            Self::Unsubscribe(client, filter) => write!(f, "{client} unsubscribes from `{filter}`"),
            Self::Publish(client, topic, payload, qos) => {
                write!(f, "{client} publishes `{payload}` to `{topic}` at QoS {qos}")
            }
            Self::Expect(client, topic, payload) => write!(f, "{client} receives `{payload}` from `{topic}`"),
            Self::ExpectNothing(client) => write!(f, "{client} has received nothing more"),
        }
    }
}

pub async fn play(sandbox: &Sandbox, steps: &[Step]) {
    let mut clients = HashMap::new();
    let mut told = StepPrinter(Vec::new());
    for step in steps {
        told.0.push(step.to_string());
        run_step(sandbox, &mut clients, step).await;
    }
    told.0.clear();
}

/// Prints the executed steps if the scenario panics.
struct StepPrinter(Vec<String>);

impl Drop for StepPrinter {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the story, up to the step that failed:");
            for (number, step) in self.0.iter().enumerate() {
                eprintln!("  {:>3}. {step}", number + 1);
            }
        }
    }
}

async fn run_step(sandbox: &Sandbox, clients: &mut HashMap<&'static str, Raw>, step: &Step) {
    let address = |node: usize| sandbox.nodes[node].mqtt;
    if let Step::Connect(node, client) = *step {
        let connected = Raw::connect(address(node), &Connect::v5(client).persistent()).await;
        if let Some(before) = clients.insert(client, connected) {
            before.abort();
        }
        return;
    }
    let (Step::Disconnect(name)
    | Step::Abort(name)
    | Step::Subscribe(name, ..)
    | Step::Unsubscribe(name, _)
    | Step::Publish(name, ..)
    | Step::Expect(name, ..)
    | Step::ExpectNothing(name)
    | Step::Connect(_, name)) = *step;
    let client = clients.get_mut(name).unwrap_or_else(|| panic!("{name} has not connected"));
    match *step {
        Step::Subscribe(_, filter, qos) => assert_eq!(client.subscribe(filter, qos).await, qos, "granted QoS"),
        Step::Unsubscribe(_, filter) => drop(client.unsubscribe(filter).await),
        Step::Publish(_, topic, payload, qos) => client.publish(topic, payload.as_bytes(), qos).await,
        Step::Expect(_, topic, payload) => {
            let got = client.receive().await;
            assert_eq!((got.topic.as_str(), got.text()), (topic, payload));
        }
        Step::ExpectNothing(_) => client.expect_silence().await,
        Step::Disconnect(_) | Step::Abort(_) | Step::Connect(..) => {
            let Some(client) = clients.remove(name) else { return };
            if matches!(step, Step::Disconnect(_)) { client.disconnect().await } else { client.abort() }
        }
    }
}
