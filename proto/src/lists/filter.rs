//! Parses `--filter`. All nodes read a filter in the same way.

use super::List;
use super::condition::{self, Condition};

pub struct Filter<R: 'static>(Vec<Condition<R>>);

impl<R> Filter<R> {
    /// Parses filters. A text may contain several conditions, joined by `&&`.
    ///
    /// # Errors
    /// Names the invalid condition, and how to correct it.
    pub fn parse(list: &List<R>, texts: &[String]) -> Result<Self, String> {
        let mut all = Vec::new();
        for text in texts {
            let mut rest = text.trim();
            loop {
                let (condition, behind) = condition::read_condition(list, rest)?;
                all.push(condition);
                if behind.is_empty() {
                    break;
                }
                rest = behind.strip_prefix("&&").map(str::trim).ok_or_else(|| {
                    format!("`{behind}` cannot stand behind a condition: join conditions by &&, and put a value with blanks in quotes")
                })?;
            }
        }
        Ok(Self(all))
    }

    /// Keeps only the conditions for one column. A caller that knows this column can then skip rows before reading the
    /// other columns.
    #[must_use]
    pub fn of_column(mut self, name: &str) -> Self {
        self.0.retain(|condition| condition.is_for_column(name));
        self
    }

    /// Keeps only the conditions that require a certain value in one column.
    #[must_use]
    pub fn looking_for(self, name: &str) -> Self {
        let mut filter = self.of_column(name);
        filter.0.retain(Condition::is_equality);
        filter
    }

    pub fn matches(&self, row: &R, node: &str) -> bool {
        self.0.iter().all(|condition| condition.matches(row, node))
    }

    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
