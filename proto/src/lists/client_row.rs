//! A row of `clients list` that can grow. The released message cannot, so the other fields come from the service `Query`.

use std::ops::Deref;

use super::{CLIENTS, Filter, Order, Rows};
use crate::admin::node_answer::Answer;
use crate::admin::{Client, QueryClientDetails, Select};

#[derive(Clone, PartialEq, prost::Message)]
#[non_exhaustive]
pub struct ClientRow {
    #[prost(message, required, tag = "1")]
    pub released: Client,
    /// Empty until the client's node has answered.
    #[prost(message, required, tag = "2")]
    pub details: QueryClientDetails,
}

impl ClientRow {
    /// The limit for the ids in one request for details.
    pub const MAX_IDS: usize = 1000;

    /// Whether a filter or an order depends on the details.
    #[must_use]
    pub fn are_details_selected(select: &Select) -> bool {
        Filter::parse(&CLIENTS, &select.filters).is_err() || Order::parse(&CLIENTS, &select.sort).is_err()
    }
}

impl From<Client> for ClientRow {
    fn from(released: Client) -> Self {
        Self { released, details: QueryClientDetails::default() }
    }
}

impl Deref for ClientRow {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.released
    }
}

impl Rows for ClientRow {
    fn of(answer: Answer) -> Vec<Self> {
        Client::of(answer).into_iter().map(Self::from).collect()
    }

    fn answer(rows: Vec<Self>) -> Answer {
        Client::answer(rows.into_iter().map(|row| row.released).collect())
    }
}
