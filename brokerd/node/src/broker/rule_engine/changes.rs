//! Validates a change of a stored rule, and applies it on all nodes.

use brokerd_access::identities::{About, Key, Kind, NodeResult, Row, Stamp, orders};
use brokerd_base::rulebook::Origin;
use brokerd_config::printable;
use proto::admin::rule_order::What;
use proto::admin::{self as wire, RuleChanged, RuleOrder};
use rules::{Definition, MAX_RULES};

use super::{Rules, json, patch_definition, state};

/// Why nothing was changed.
#[derive(Debug, thiserror::Error)]
enum ChangeError {
    #[error("there is no rule `{0}`: `brokerctl rules list` shows all rules")]
    Unknown(String),
    #[error("{0}")]
    Invalid(String),
    #[error("id: the rule `{0}` already exists: update it, or choose another id")]
    Exists(String),
    #[error("the rule `{0}` is in the configuration file: change [rules.{0}] there, and run `brokerctl rules reload`")]
    Configured(String),
    #[error("the limit of {MAX_RULES} rules is reached: delete one first")]
    TooMany,
    #[error("this node is still copying the rules from the others: try again in a moment")]
    Starting,
    #[error("{0}")]
    Table(#[from] orders::Refusal),
    #[error("unsupported request of another version")]
    Unsupported,
}

impl Rules {
    pub(super) async fn change(&self, order: &RuleOrder) -> RuleChanged {
        match self.try_change(order).await {
            Ok(nodes) => {
                tracing::info!(order = order.what().as_str_name(), rule = order.id, "an operator changed a rule");
                let rule = self.rulebook.get(&order.id).map(|listed| state(&listed, false));
                RuleChanged { rule, nodes, ..RuleChanged::default() }
            }
            Err(why) => RuleChanged {
                is_unknown: matches!(why, ChangeError::Unknown(_)),
                is_mistake: matches!(why, ChangeError::Invalid(_)),
                why: why.to_string(),
                ..RuleChanged::default()
            },
        }
    }

    /// Nothing is awaited between reading a row and writing it, so changes through one node do not overwrite each other.
    async fn try_change(&self, order: &RuleOrder) -> Result<Vec<wire::Told>, ChangeError> {
        self.check_cluster()?;
        let (next, what) = (self.next_definition(order)?, order.what());
        let key = Key::new(Kind::Rule, &order.id).map_err(|why| ChangeError::Invalid(format!("id: {why}")))?;
        let write = |row: &mut Row, stamp: Stamp| {
            let Some(next) = next else { return orders::delete(row) };
            let about = About { definition: json(&next), ..About::default() };
            if what == What::Add { orders::make(row, stamp, about) } else { orders::edit(row, stamp, about, None) }
        };
        let ((), told) = self.table.change(&key, write).await?;
        let heard = |NodeResult { node, error, closed }| wire::Told { node, error: error.unwrap_or_default(), closed };
        Ok(told.into_iter().map(heard).collect())
    }

    fn check_cluster(&self) -> Result<(), ChangeError> {
        if self.table.is_whole() { Ok(()) } else { Err(ChangeError::Starting) }
    }

    /// `None` for a deletion.
    fn next_definition(&self, order: &RuleOrder) -> Result<Option<Definition>, ChangeError> {
        let (id, shown) = (&order.id, || printable(&order.id.chars().take(100).collect::<String>()));
        let named = |definition| Definition { id: id.clone(), ..definition };
        // An equal copy takes the place of a configured rule without a gap, once its section is removed.
        let is_copy = |configured: &Definition| {
            let given = patch_definition(&named(Definition::default()), &order.definition);
            order.what() == What::Add && given.is_ok_and(|given| given == *configured)
        };
        let configured = self.rulebook.get(id).filter(|listed| listed.origin == Origin::Configuration);
        if configured.is_some_and(|listed| !is_copy(&listed.definition)) {
            return Err(ChangeError::Configured(shown()));
        }
        let row = Key::new(Kind::Rule, id).ok().and_then(|key| self.table.get(&key)?.about);
        let stored = row.map(|about| named(serde_json::from_str(&about.definition).unwrap_or_default()));
        let with_given = |base: &Definition| patch_definition(base, &order.definition).map_err(ChangeError::Invalid);
        let next = match (order.what(), &stored) {
            (What::Nothing, _) => return Err(ChangeError::Unsupported),
            (What::Add, Some(_)) => return Err(ChangeError::Exists(shown())),
            (What::Add, None) if self.count() >= MAX_RULES => return Err(ChangeError::TooMany),
            (What::Add, None) => with_given(&named(Definition::default()))?,
            (_, None) => return Err(ChangeError::Unknown(shown())),
            (What::Delete, Some(_)) => return Ok(None),
            (What::Update, Some(stored)) => with_given(stored)?,
            (What::Enable, Some(stored)) => Definition { enable: true, ..stored.clone() },
            (What::Disable, Some(stored)) => Definition { enable: false, ..stored.clone() },
        };
        if next.id != *id {
            return Err(ChangeError::Invalid(format!("id: differs from `{}`: add a new rule to rename one", shown())));
        }
        // A rule can be disabled on a node that lacks its bridge.
        if stored.is_none_or(|stored| next != Definition { enable: false, ..stored }) {
            self.rulebook.compile(next.clone()).map_err(|mistake| ChangeError::Invalid(mistake.to_string()))?;
        }
        Ok(Some(next))
    }

    /// Counts the rows of the table, because the rulebook follows it a moment later.
    fn count(&self) -> usize {
        let configured = self.rulebook.list().iter().filter(|listed| listed.origin == Origin::Configuration).count();
        configured + self.table.rules().len()
    }
}
