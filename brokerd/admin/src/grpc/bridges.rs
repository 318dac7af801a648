//! Answers about this node's bridges.

mod rejected;

use brokerd_base::registry::Boxed;
use brokerd_connectors::{Bridges, Phase, State};
use proto::admin as wire;
use proto::admin::NodeAnswer;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;

use super::answer::{command_result, single_page};

/// This node's bridges to other brokers.
pub trait BridgeControl: Send + Sync {
    fn rows(&self) -> Vec<wire::Bridge>;
    /// Counts the queued messages, so that `rows` is up to date.
    fn count_waiting(&self) -> Boxed<'_, ()> {
        Box::pin(std::future::ready(()))
    }
    /// Moves the first waiting message to the dead-letter queue. Returns `None` if this node does not run the bridge.
    fn skip<'a>(&'a self, name: &'a str) -> Boxed<'a, Option<Result<(), &'static str>>>;
    fn rejected(&self, order: wire::RejectedOrder) -> Boxed<'_, wire::RejectedMessages>;
    /// Tests the connection to the remote side. Returns `None` if this node does not run the bridge.
    fn test<'a>(&'a self, name: &'a str) -> Boxed<'a, Option<Result<(), String>>>;
}

/// `None` if this node has no bridges.
pub(super) async fn reply(bridges: Option<&dyn BridgeControl>, question: Question) -> NodeAnswer {
    let ordered = |done: Option<Result<(), String>>| command_result(done.is_some(), done.and_then(Result::err));
    match (question, bridges) {
        (Question::BridgeSkip(name), Some(bridges)) => {
            ordered(bridges.skip(&name).await.map(|skipped| skipped.map_err(str::to_owned)))
        }
        (Question::BridgeTest(name), Some(bridges)) => ordered(bridges.test(&name).await),
        (Question::BridgeRejected(order), Some(bridges)) => {
            single_page(Answer::BridgeRejected(bridges.rejected(order).await))
        }
        (Question::BridgeRejected(_), None) => single_page(Answer::BridgeRejected(wire::RejectedMessages::default())),
        (Question::BridgeSkip(_) | Question::BridgeTest(_), None) => ordered(None),
        (_, Some(bridges)) => {
            bridges.count_waiting().await;
            single_page(Answer::Bridges(wire::Bridges { rows: bridges.rows() }))
        }
        (_, None) => single_page(Answer::Bridges(wire::Bridges::default())),
    }
}

impl BridgeControl for Bridges {
    fn rows(&self) -> Vec<wire::Bridge> {
        let row = |(name, address, state): (String, String, State)| wire::Bridge {
            name,
            address,
            state: match state.phase {
                Phase::Elsewhere => "elsewhere",
                Phase::Down => "down",
                Phase::Up => "up",
            }
            .to_owned(),
            since: state.since,
            why: state.why,
            waiting: state.waiting,
            sent: state.sent,
            received: state.received,
            refused: state.refused,
            dropped: state.dropped,
            oldest: state.oldest,
            rejected: state.rejected,
        };
        self.states().map(row).collect()
    }

    fn count_waiting(&self) -> Boxed<'_, ()> {
        Box::pin(Self::count_waiting(self))
    }

    fn skip<'a>(&'a self, name: &'a str) -> Boxed<'a, Option<Result<(), &'static str>>> {
        Box::pin(Self::skip(self, name))
    }

    fn rejected(&self, order: wire::RejectedOrder) -> Boxed<'_, wire::RejectedMessages> {
        Box::pin(async move {
            let name = order.name.clone();
            match self.order(&name, move |machine| rejected::execute(machine, &order)).await {
                Some(Ok(answer)) => answer,
                Some(Err(why)) => wire::RejectedMessages { is_found: true, why: why.to_owned(), ..<_>::default() },
                None => wire::RejectedMessages::default(),
            }
        })
    }

    fn test<'a>(&'a self, name: &'a str) -> Boxed<'a, Option<Result<(), String>>> {
        Box::pin(Self::test(self, name))
    }
}
