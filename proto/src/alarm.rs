//! The parts of an alarm, whichever version of brokerd has sent it.

use std::collections::BTreeMap;

use crate::admin::Alarm;

impl Alarm {
    /// The statement, or the whole text of a node that sends no parts.
    #[must_use]
    pub fn headline(&self) -> &str {
        if self.statement.is_empty() { &self.what } else { &self.statement }
    }

    #[must_use]
    pub fn numbers(&self) -> BTreeMap<String, u64> {
        self.fields.iter().map(|field| (field.name.clone(), field.value)).collect()
    }
}
