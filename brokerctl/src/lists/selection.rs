use std::time::Duration;

use proto::admin::Select;
use proto::lists::{Column, Filter, List, Order};

use crate::args::duration;
use crate::failure::Failure;

/// The options of every list.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct ListOptions {
    /// Show only matching rows: a column, then =, !=, <, <=, > or >=, then a value. * matches any
    /// text; && combines conditions
    #[arg(long, value_name = "CONDITION", help_heading = "List options")]
    filter: Vec<String>,
    /// Sort by this column; -COLUMN puts the largest first. With --limit, shows the top rows of the
    /// whole cluster
    #[arg(long, value_name = "[-]COLUMN", help_heading = "List options", allow_hyphen_values = true)]
    sort: Option<String>,
    /// Show only these columns, in this order
    #[arg(long, value_name = "COLUMN,...", help_heading = "List options", value_delimiter = ',')]
    columns: Vec<String>,
    /// Refresh the list every 2s, or at this interval, until Ctrl-C
    #[arg(long, value_name = "TIME", help_heading = "List options")]
    #[arg(num_args = 0..=1, default_missing_value = "2s", value_parser = duration)]
    pub(super) watch: Option<Duration>,
}

impl ListOptions {
    pub(crate) fn and(mut self, condition: &str) -> Self {
        self.filter.push(condition.to_owned());
        self
    }

    pub(crate) const fn is_filtered(&self) -> bool {
        !self.filter.is_empty()
    }

    /// The value that a condition `COLUMN=VALUE` asks for.
    pub(crate) fn wanted_value(&self, column: &str) -> Option<&str> {
        let conditions = self.filter.iter().flat_map(|filter| filter.split("&&"));
        let pairs = conditions.filter_map(|condition| condition.split_once('='));
        pairs.filter(|(name, _)| name.trim() == column).map(|(_, value)| value.trim()).next()
    }

    pub(crate) fn or_sort_by(mut self, column: &str) -> Self {
        self.sort.get_or_insert_with(|| column.to_owned());
        self
    }
}

pub(super) struct ListPlan<R: 'static> {
    pub(super) list: &'static List<R>,
    /// The requested columns. Empty for the list's default.
    pub(super) columns: Vec<&'static Column<R>>,
    pub(super) filter: Filter<R>,
    pub(super) order: Order<R>,
    /// Whether the user requested an order, other than by name only.
    pub(super) is_sorted: bool,
    select: Select,
}

impl<R> ListPlan<R> {
    pub(super) fn new(list: &'static List<R>, selection: &ListOptions) -> Result<Self, Failure> {
        let sort = selection.sort.clone().unwrap_or_default();
        let columns = selection.columns.iter().map(|name| list.column(name.trim())).collect::<Result<_, _>>();
        Ok(Self {
            list,
            columns: columns.map_err(Failure::Usage)?,
            filter: Filter::parse(list, &selection.filter).map_err(Failure::Usage)?,
            order: Order::parse(list, &sort).map_err(Failure::Usage)?,
            is_sorted: !sort.is_empty(),
            select: Select { list: list.name.into(), filters: selection.filter.clone(), sort, first: 0 },
        })
    }

    /// The filter and order that the nodes apply, or `None` if all rows are requested.
    pub(super) fn select(&self, first: u64) -> Option<Select> {
        (self.is_sorted || !self.filter.is_empty()).then(|| Select { first, ..self.select.clone() })
    }
}

pub(crate) fn help<R>(list: &List<R>, examples: &str) -> String {
    let width = list.columns.iter().map(|column| column.name.len()).max().unwrap_or(0);
    let line = |column: &Column<R>| format!("  {:width$}  {}\n", column.name, column.about);
    let columns: String = list.columns.iter().map(line).collect();
    format!("Columns:\n{columns}\n{examples}")
}
