//! Performs one action of the state machine. No action waits for the network.

use std::sync::Arc;
use std::time::Duration;

use bridge::{Action, Envelope, Failure, Outgoing, QueueRequest, Search, Terms};
use brokerd_config::{self as config, Bridge};
use brokerd_engine::worker::{DEAD_LETTERS, Published, Workers};
use mqtt::codec::client::{PINGREQ, SubscribeOut};
use mqtt::packet::AckKind;
use mqtt::session::Delivery;
use mqtt::{Message, Receipt};
use rules::{Format, SinkKind};
use tokio::time::timeout;

use super::{Completion, Connection, Driver, LocalLink, TargetState};
use crate::queue::{Limits, Queue};
use crate::remote::Remote;
use crate::target::{Record, Sink};

/// Covers everything up to CONNACK. A shorter `timeout` of the bridge takes precedence.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Messages sent one per request are acknowledged only with their whole batch, so a batch has few per parallel request.
const MESSAGES_PER_REQUEST_SLOT: usize = 16;

/// A batch is at most half of the window, so that the next batch arrives while this one is in flight.
pub(super) fn sink_capabilities(bridge: &Bridge) -> Terms {
    let is_single = bridge.sink.kind == SinkKind::Http && bridge.sink.shape.format == Format::Single;
    let limit = if is_single { bridge.requests * MESSAGES_PER_REQUEST_SLOT } else { usize::MAX };
    let window = (usize::from(bridge::WINDOW) / 2).min(limit);
    Terms { has_session: true, window, is_v5: false, has_subscription_ids: false }
}

impl Driver<'_> {
    pub(super) async fn perform(&mut self, action: Action) {
        let (shared, bridge) = (&self.runner.shared, &self.runner.bridge);
        let remote =
            if let TargetState::Ready(Connection::Broker(remote)) = &mut self.target { Some(remote) } else { None };
        let queue = if let LocalLink::Open(queue) = &mut self.queue { Some(queue) } else { None };
        match (action, remote, queue) {
            (Action::Connect { .. }, ..) if bridge.target == config::Target::Rules => {
                let sink = Connection::Sink(Box::new(Sink::Rules(shared.workers.clone())));
                self.target = TargetState::Busy(Box::pin(std::future::ready(Completion::Connected(sink))));
            }
            (Action::Connect { address, greets }, ..) => {
                let connecting = connect(bridge.clone(), address, greets, *shared.limits.lock(), self.is_plain);
                self.target = TargetState::Busy(Box::pin(connecting));
            }
            (Action::Disconnect, ..) => self.target = TargetState::None,
            (Action::Send(messages), Some(remote), _) => {
                for outgoing in messages {
                    if let Err(failure) = remote.send(&outgoing, bridge, &self.runner.settings.marks, self.now) {
                        self.machine.answered(&[outgoing.number], Err(failure));
                    }
                }
            }
            (Action::Send(batch), None, _) => self.send_batch(batch),
            (Action::Subscribe { filter, qos, retained, identifier }, Some(remote), _) => {
                remote.subscribe(&SubscribeOut { filter: &filter, qos, retained, identifier });
            }
            (Action::Unsubscribe(filter), Some(remote), _) => remote.unsubscribe(&filter),
            (Action::Ping, Some(remote), _) => remote.link.output.extend(PINGREQ),
            (Action::Answer(kind, id), Some(remote), _) => remote.link.acknowledge(kind, id),

            (Action::OpenQueue { window }, ..) => self.open_queue(window),
            (Action::CloseQueue, ..) => {
                let closing = self.queue.take().map(|queue| tokio::spawn(brokerd_base::boxed(queue.link.close())));
                self.closing = closing.or_else(|| self.closing.take());
            }
            (Action::Acknowledge(id), _, Some(queue)) => queue.link.acknowledge(AckKind::PubAck, id),
            (Action::ResendRetained { of_all }, _, Some(queue)) => queue.resend_retained(of_all),
            (Action::Note(note), _, Some(queue)) => queue.store_note(&note),
            (Action::Publish(packet), _, Some(queue)) => queue.link.output.extend(packet),
            (Action::Release(id), _, Some(queue)) => queue.link.acknowledge(AckKind::PubRel, id),
            (Action::ReleaseAll, _, Some(queue)) => {
                for id in shared.workers.unreleased(&bridge.session()).await {
                    queue.link.acknowledge(AckKind::PubRel, id);
                }
            }
            (Action::CheckRetained(delivered), ..) => {
                let current = shared.retained.get(delivered.envelope.message.topic(), self.now);
                self.machine.retained_is(delivered, current.as_deref());
            }
            (Action::LookAhead(search), ..) => {
                self.jobs.spawn(brokerd_base::boxed(search_queue(shared.workers.clone(), bridge.session(), search)));
            }

            (Action::Store(letters), ..) => {
                let (workers, session) = (shared.workers.clone(), bridge.session() + DEAD_LETTERS);
                let (ids, messages) = letters.into_iter().unzip();
                self.jobs.spawn(brokerd_base::boxed(async move {
                    Completion::Stored(ids, workers.enqueue(&session, messages).await)
                }));
            }
            (Action::AcknowledgeLetter(id), ..) => {
                if let LocalLink::Open(link) = &mut self.dead_letters {
                    link.acknowledge(AckKind::PubAck, id);
                }
            }
            (Action::Republish(id, message), ..) => {
                self.jobs.spawn(brokerd_base::boxed(republish(shared.workers.clone(), bridge.session(), id, message)));
            }
            (Action::RerunRule(id, letter), ..) => {
                let rerun = shared.workers.rerun_rule(bridge, id, letter);
                self.jobs.spawn(brokerd_base::boxed(async move { Completion::ReranRule(id, rerun.await) }));
            }
            _ => {} // its connection has just ended, and the machine knows that
        }
    }

    pub(super) fn ask_queue(&mut self, request: QueueRequest) {
        let (workers, session) = (self.runner.shared.workers.clone(), self.runner.bridge.session());
        self.jobs.spawn(brokerd_base::boxed(async move {
            match request {
                QueueRequest::Read(search) => {
                    let read = workers.read_ahead(&session, search.after, move |message| search.wants(message)).await;
                    let envelopes = read.messages.iter().filter_map(|(seq, it)| Some((*seq, envelope_of(it)?)));
                    Completion::ReadAhead(envelopes.collect(), read.last)
                }
                QueueRequest::Remove(messages) => {
                    workers.remove_read_ahead(&session, messages).await;
                    Completion::RemovedAhead
                }
            }
        }));
    }

    fn open_queue(&mut self, window: u16) {
        let (shared, bridge, closing) = (self.runner.shared.clone(), self.runner.bridge.clone(), self.closing.take());
        self.queue = LocalLink::Opening(Box::pin(async move {
            if let Some(closing) = closing {
                let _ = closing.await; // it has its own timeout
            }
            // A CONNECT would fetch the session back from another node.
            if !shared.runs_on_this_node(&bridge).await {
                return Completion::Queue(Err(Failure::later("another node has the session")));
            }
            Completion::Queue(Queue::open(&shared, &bridge, window).await.map(Box::new))
        }));
    }

    fn send_batch(&mut self, batch: Vec<Outgoing>) {
        let mut records = Vec::with_capacity(batch.len());
        for outgoing in batch {
            let number = outgoing.number;
            match Record::new(outgoing, &self.runner.bridge.sink.shape, &self.runner.shared.node) {
                Ok(record) => records.push(record),
                Err(failure) => self.machine.answered(&[number], Err(failure)),
            }
        }
        self.target = match std::mem::replace(&mut self.target, TargetState::None) {
            TargetState::Ready(Connection::Sink(mut sink)) if !records.is_empty() => {
                let progress = self.progress.0.clone();
                TargetState::Busy(Box::pin(async move {
                    let answers = sink.send_batch(records, &progress).await;
                    Completion::Put(sink, answers)
                }))
            }
            other => other,
        };
    }
}

async fn connect(bridge: Arc<Bridge>, address: usize, greets: bool, limits: Limits, is_plain: bool) -> Completion {
    let (address, limit) = (&bridge.addresses[address], CONNECT_TIMEOUT.min(bridge.timeout));
    let connecting = async {
        Ok(match bridge.target {
            config::Target::Mqtt => {
                Connection::Broker(Box::new(Remote::connect(&bridge, address, limits, is_plain).await?))
            }
            _ => Connection::Sink(Box::new(Sink::connect(&bridge, address).await?)),
        })
    };
    let late =
        |limit: Duration| Failure::later(format!("no answer from {} within {} s", address.shown(), limit.as_secs()));
    match timeout(limit, Box::pin(connecting)).await.unwrap_or_else(|_| Err(late(limit))) {
        Ok(Connection::Sink(mut sink)) if greets => {
            match timeout(bridge.timeout, sink.probe()).await.unwrap_or_else(|_| Err(late(bridge.timeout))) {
                Ok(()) => Completion::Connected(Connection::Sink(sink)),
                Err(failure) => Completion::NotConnected(failure, true),
            }
        }
        Ok(connection) => Completion::Connected(connection),
        Err(failure) => Completion::NotConnected(failure, false),
    }
}

async fn search_queue(workers: Workers, session: String, search: Search) -> Completion {
    let keeps_order = search.keeps_order();
    let rank = Arc::new(move |in_flight, delivery: &Delivery| {
        search.rank(in_flight, delivery.tags.receipt()?.id, &delivery.message)
    });
    let found = workers.look_ahead(&session, rank, !keeps_order).await;
    Completion::LookedAhead(found.as_ref().and_then(envelope_of).map(|envelope| (envelope, keeps_order)))
}

fn envelope_of(delivery: &Delivery) -> Option<Envelope> {
    let Receipt { id, at, .. } = delivery.tags.receipt()?;
    let mut message = Message::clone(&delivery.message);
    message.retain = delivery.retain;
    Some(Envelope { id, at, message })
}

async fn republish(workers: Workers, session: String, id: u128, message: Message) -> Completion {
    if ["$SYS/", "$presence/", rules::TOPIC_PREFIX].iter().any(|prefix| message.topic().starts_with(prefix)) {
        return Completion::Republished(id, Err("only this broker may publish to its topic".to_owned()));
    }
    let result = match workers.publish(&session, message, None).await {
        Some(Published::Delivered(_) | Published::Unheard) => Ok(()),
        Some(Published::Refused(reason)) => Err(format!("this broker refuses it: {}", reason.text())),
        None => Err("the node stops".to_owned()),
    };
    Completion::Republished(id, result)
}
