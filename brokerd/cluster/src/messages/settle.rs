//! Decides what a peer's answer to a frame means for each of its messages.

use std::collections::BTreeMap;

use brokerd_base::registry::is_sent_once;
use brokerd_base::router::{Outbound, Outcome, TicketKind};
use mqtt::Qos;
use proto::peer::forward_refused::Why;

use super::kept::is_unrepeatable;
use super::queue::{AckOutcome, SentFrame, cost, is_redirected_backlog};

struct Settlement<'a> {
    acked: &'a mut AckOutcome,
    is_backlog: bool,
    is_in_doubt: bool,
    unstored: Vec<Outbound>,
    copies: Vec<Outbound>,
}

/// Settles a frame once and returns the bytes freed. `refused` has frame numbers and positions in the frame.
pub(super) fn settle_frame(
    sent: &mut SentFrame,
    refused: &BTreeMap<(u64, u32), i32>,
    doubted: u64,
    acked: &mut AckOutcome,
) -> usize {
    if std::mem::replace(&mut sent.is_done, true) {
        return 0;
    }
    let messages = std::mem::take(&mut sent.messages);
    let mut settlement = Settlement {
        acked,
        is_backlog: sent.is_backlog,
        is_in_doubt: sent.from < doubted,
        unstored: Vec::new(),
        copies: Vec::new(),
    };
    if sent.is_copy {
        // A peer repeats only its latest refusals on a new link.
        settlement.copies = messages;
    } else {
        for (index, outbound) in (0..).zip(messages) {
            match refused.get(&(sent.number, index)) {
                None => settlement.settle(outbound, Outcome::Done),
                Some(why) => settlement.refuse(outbound, *why),
            }
        }
    }
    settlement.finish(sent);
    sent.bytes
}

impl Settlement<'_> {
    #[inline]
    fn settle(&mut self, mut outbound: Outbound, outcome: Outcome) {
        let is_whole = outbound.share.take().is_some_and(|share| share.only_groups);
        if self.is_in_doubt && outbound.message.qos > Qos::AtMostOnce && outcome == Outcome::Done && !is_whole {
            self.acked.in_doubt.push(outbound); // the shared groups are already served
        } else if let Some(ticket) = outbound.ticket {
            self.acked.settled.push((ticket, outcome));
        }
    }

    #[cold]
    fn refuse(&mut self, mut outbound: Outbound, why: i32) {
        let lacks_space = why == Why::Full as i32;
        let outcome = match Why::try_from(why) {
            Ok(Why::Full) => Outcome::FullThere,
            Ok(Why::StoreDown) => Outcome::Down,
            _ => Outcome::Full,
        };
        if is_unrepeatable(&outbound) && outbound.share.as_ref().is_none_or(|it| !it.only_groups) {
            self.acked.refused.push(Outbound { ticket: None, share: None, ..outbound.clone() });
        }
        if peer_has_kept(&outbound) {
            let list = if self.is_backlog { &mut self.unstored } else { &mut self.copies };
            list.push(Outbound { ticket: None, ..outbound.clone() });
            self.settle(outbound, if lacks_space { Outcome::Done } else { outcome });
        } else if outbound.message.qos != Qos::AtMostOnce
            && (outbound.ticket.is_none() || is_redirected_backlog(&outbound))
        {
            self.acked.settled.extend(outbound.ticket.take().map(|ticket| (ticket, outcome)));
            // A store that is down still has the changes in its queue.
            self.is_backlog |= !lacks_space;
            self.unstored.push(outbound);
        } else {
            self.settle(outbound, outcome);
        }
    }

    fn finish(self, sent: &SentFrame) {
        let Self { acked, is_backlog, mut unstored, mut copies, .. } = self;
        if is_backlog && !unstored.is_empty() {
            unstored.append(&mut copies); // a frame is kept only once
        }
        for (messages, frames) in [(unstored, &mut acked.unstored), (copies, &mut acked.copies)] {
            if !messages.is_empty() {
                let bytes = messages.iter().map(cost).sum();
                frames.push(SentFrame { messages, bytes, is_done: false, is_backlog, ..*sent });
            }
        }
    }
}

/// Whether the peer has a message although it has refused its frame. A job that moves stays with its sender instead.
fn peer_has_kept(outbound: &Outbound) -> bool {
    match TicketKind::of(outbound.ticket) {
        _ if outbound.message.qos == Qos::AtMostOnce => false,
        TicketKind::Accepted => outbound.message.is_unrepeatable(),
        // The last event of a connection has such a ticket.
        TicketKind::Refusable => {
            is_sent_once(outbound.message.id) && outbound.share.as_ref().is_none_or(|it| !it.only_groups)
        }
        _ => false,
    }
}
