//! The lists of brokerctl. `columns` declares each column once. brokerctl and the nodes derive the table header, the
//! field in JSON and CSV, the help, `--filter` and `--sort` from it.

pub(crate) mod columns;
mod condition;
mod filter;
mod order;
mod rows;
#[cfg(test)]
mod tests;
mod value;

pub use columns::{ADMINS, ALARMS, AUDIT, BANS, CERTIFICATES, PAST_ALARMS, TICKET_KEYS};
pub use columns::{BRIDGES, CLIENTS, LISTENERS, RETAINED, SESSIONS, SETTINGS, SUBSCRIPTIONS, TOPICS, bridge_kind};
pub use filter::Filter;
pub use order::Order;
pub use rows::Rows;
pub use value::{Kind, Value};

pub struct Column<R: 'static> {
    /// The name in JSON, CSV and flags. In capitals, it is the header of a table.
    pub name: &'static str,
    pub about: &'static str,
    pub kind: Kind,
    read: for<'a> fn(&'a R, &'a str) -> Value<'a>,
}

impl<R> Column<R> {
    /// The value in a row from `node`.
    pub fn read<'a>(&self, row: &'a R, node: &'a str) -> Value<'a> {
        (self.read)(row, node)
    }
}

pub struct List<R: 'static> {
    /// The name in requests to nodes.
    pub name: &'static str,
    pub none: &'static str,
    /// All columns, in the order of JSON and CSV.
    pub columns: &'static [Column<R>],
    /// The columns of a table.
    pub shown: &'static [&'static str],
    /// The columns of a table in a narrow terminal.
    pub narrow: &'static [&'static str],
    /// The key for sorting the rows of a node.
    pub key: for<'a> fn(&'a R) -> [&'a str; 2],
}

impl<R> List<R> {
    /// Finds a column by name, ignoring case.
    ///
    /// # Errors
    /// Names a similar column, and lists all columns.
    pub fn column(&self, name: &str) -> Result<&'static Column<R>, String> {
        let found = self.columns.iter().find(|column| column.name.eq_ignore_ascii_case(name));
        found.ok_or_else(|| {
            let name = name.to_ascii_lowercase();
            let names: Vec<&str> = self.columns.iter().map(|column| column.name).collect();
            let containing = || names.iter().copied().find(|known| name.len() >= 4 && known.contains(&name));
            let guess = crate::similar::nearest(&name, names.iter().copied()).or_else(containing);
            let guess = guess.map(|known| format!("did you mean `{known}`? "));
            format!("no column is called `{name}`: {}there are {}", guess.unwrap_or_default(), names.join(", "))
        })
    }
}

impl<R> List<R> {
    /// Whether the nodes filter and sort this list. The others are short, so the caller does that.
    #[must_use]
    pub fn is_selected_by_nodes(&self) -> bool {
        [AUDIT.name, BANS.name, CLIENTS.name, RETAINED.name, SESSIONS.name, SUBSCRIPTIONS.name, TOPICS.name]
            .contains(&self.name)
    }
}
