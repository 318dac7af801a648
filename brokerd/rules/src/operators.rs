//! Comparisons and arithmetic. `docs/reference/rules.md` lists where they differ from EMQX.

use std::cmp::Ordering;

use crate::budget::Budget;
use crate::error::{Failure, Result};
use crate::functions::concat;
use crate::value::{Value, find, utf8};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Equal,
    NotEqual,
    Less,
    AtMost,
    Greater,
    AtLeast,
    /// A topic against a filter.
    Matches,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Div,
    Mod,
}

pub(crate) fn compare(how: Comparison, left: &Value<'_>, right: &Value<'_>, budget: &mut Budget) -> Result<bool> {
    use Value::{Bool, Missing, Null, Text};
    let number = |text: &[u8], budget: &mut Budget| {
        budget.charge_scan(text.len())?;
        Value::parse_number(text).ok_or_else(|| Failure::new("a number is compared with text that is no number"))
    };
    let is_equality = matches!(how, Comparison::Equal | Comparison::NotEqual);
    let order = match (left, right) {
        (Missing, Missing) if how != Comparison::Matches => Ordering::Equal,
        (Missing, _) | (_, Missing) => return Ok(false),
        _ if how == Comparison::Matches => {
            let (topic, filter) = (left.as_text()?, right.as_text()?);
            budget.charge_elements(topic.len() + filter.len())?;
            return Ok(mqtt::topic::matches(utf8(filter)?, utf8(topic)?));
        }
        (Text(left), Text(right)) => budget.charge_read(left.len().min(right.len())).map(|()| left.cmp(right))?,
        (Text(text), _) if right.is_number() => return compare(how, &number(text, budget)?, right, budget),
        (_, Text(text)) if left.is_number() => return compare(how, left, &number(text, budget)?, budget),
        _ if left.is_number() && right.is_number() => crate::number::order(left, right),
        _ if !is_equality => return Ok(false),
        (Text(text), word @ (Bool(_) | Null)) | (word @ (Bool(_) | Null), Text(text)) => {
            let word = if let Bool(value) = word { if *value { "true" } else { "false" } } else { "null" };
            (**text).cmp(word.as_bytes())
        }
        _ => return Ok(are_equal(left, right, budget)? == (how == Comparison::Equal)),
    };
    Ok(match how {
        Comparison::Equal | Comparison::Matches => order.is_eq(),
        Comparison::NotEqual => order.is_ne(),
        Comparison::Less => order.is_lt(),
        Comparison::AtMost => order.is_le(),
        Comparison::Greater => order.is_gt(),
        Comparison::AtLeast => order.is_ge(),
    })
}

/// For IN and CASE: 5 equals 5.0, but text is not read as a number.
pub(crate) fn are_equal(left: &Value<'_>, right: &Value<'_>, budget: &mut Budget) -> Result<bool> {
    use Value::{Array, Bool, Missing, Null, Object, Text};
    match (left, right) {
        (Missing, Missing) | (Null, Null) => Ok(true),
        (Bool(left), Bool(right)) => Ok(left == right),
        _ if left.is_number() && right.is_number() => Ok(crate::number::order(left, right).is_eq()),
        (Text(left), Text(right)) if left.len() == right.len() => {
            budget.charge_read(left.len()).map(|()| **left == **right)
        }
        (Array(left), Array(right)) if left.len() == right.len() => {
            budget.step(1 + left.len() / 4)?;
            left.iter().zip(right.iter()).try_fold(true, |all, (one, other)| Ok(all && are_equal(one, other, budget)?))
        }
        (Object(left), Object(right)) if left.len() == right.len() => left.iter().try_fold(true, |all, (key, one)| {
            budget.charge_lookup(key, 8 + right.len())?;
            Ok(all && find(right, key).map_or(Ok(false), |other| are_equal(one, other, budget))?)
        }),
        _ => Ok(false),
    }
}

pub(crate) fn overflow() -> Failure {
    Failure::new("the result does not fit into 128 bits")
}

pub(crate) fn calculate<'a>(
    how: Arithmetic,
    left: &Value<'a>,
    right: &Value<'a>,
    budget: &mut Budget,
) -> Result<Value<'a>> {
    use Arithmetic::{Add, Div, Divide, Mod, Multiply, Subtract};
    let are_integers = left.is_integer() && right.is_integer();
    let whole = match (how, left, right) {
        (Add, Value::Text(_), _) | (Add, _, Value::Text(_)) => return concat([left, right], budget),
        (Divide | Div | Mod, _, _) if right.as_float()? == 0.0 => return Err(Failure::new("division by zero")),
        (Div, ..) => left.as_i128()?.checked_div(right.as_i128()?),
        (Mod, ..) => left.as_i128()?.checked_rem(right.as_i128()?),
        (Add, ..) if are_integers => left.as_i128()?.checked_add(right.as_i128()?),
        (Subtract, ..) if are_integers => left.as_i128()?.checked_sub(right.as_i128()?),
        (Multiply, ..) if are_integers => left.as_i128()?.checked_mul(right.as_i128()?),
        (Add, ..) => return Value::float(left.as_float()? + right.as_float()?),
        (Subtract, ..) => return Value::float(left.as_float()? - right.as_float()?),
        (Multiply, ..) => return Value::float(left.as_float()? * right.as_float()?),
        (Divide, ..) => return Value::float(left.as_float()? / right.as_float()?),
    };
    whole.map(Value::from_i128).ok_or_else(overflow)
}
