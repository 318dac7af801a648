use std::fmt;

use serde_json::Value as Json;
use toml::de::DeValue;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value {
    Text(String),
    Integer(i64),
    Boolean(bool),
    List(Vec<Self>),
    /// A table without keys. Other tables are flattened into their keys.
    EmptyTable,
    Table(Vec<(String, Self)>),
    /// A value that no key accepts: a float, a date, or a number beyond 64 bits.
    Other(String),
}

impl Value {
    pub(super) fn as_text(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    pub(super) fn from_json(value: &Json) -> Self {
        match value {
            Json::String(text) => Self::Text(text.clone()),
            Json::Number(number) => number.as_i64().map_or_else(|| Self::Other(number.to_string()), Self::Integer),
            Json::Bool(yes) => Self::Boolean(*yes),
            Json::Array(items) => Self::List(items.iter().map(Self::from_json).collect()),
            Json::Object(fields) if fields.is_empty() => Self::EmptyTable,
            Json::Object(fields) => {
                Self::Table(fields.iter().map(|(name, value)| (name.clone(), Self::from_json(value))).collect())
            }
            Json::Null => Self::Other("null".into()),
        }
    }

    pub(super) fn from_toml(value: &DeValue<'_>) -> Self {
        match value {
            DeValue::String(text) => Self::Text(text.to_string()),
            DeValue::Integer(digits) => i64::from_str_radix(digits.as_str(), digits.radix())
                .map_or_else(|_| Self::Other(digits.to_string()), Self::Integer),
            DeValue::Boolean(yes) => Self::Boolean(*yes),
            DeValue::Array(items) => Self::List(items.iter().map(|item| Self::from_toml(item.get_ref())).collect()),
            DeValue::Table(table) if table.is_empty() => Self::EmptyTable,
            DeValue::Table(table) => {
                let field = |(name, value): (&toml::Spanned<_>, &toml::Spanned<DeValue<'_>>)| {
                    let name: &std::borrow::Cow<'_, str> = name.get_ref();
                    (name.to_string(), Self::from_toml(value.get_ref()))
                };
                Self::Table(table.iter().map(field).collect())
            }
            DeValue::Float(digits) => Self::Other(digits.to_string()),
            DeValue::Datetime(date) => Self::Other(date.to_string()),
        }
    }
}

/// Formats the value as TOML, so that it can be copied into a configuration.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => write!(f, "\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")),
            Self::Integer(number) => write!(f, "{number}"),
            Self::Boolean(yes) => write!(f, "{yes}"),
            Self::List(items) => {
                let items: Vec<String> = items.iter().map(Self::to_string).collect();
                write!(f, "[{}]", items.join(", "))
            }
            Self::EmptyTable => f.write_str("{}"),
            Self::Table(fields) => {
                let fields: Vec<String> = fields.iter().map(|(name, value)| format!("{name} = {value}")).collect();
                write!(f, "{{ {} }}", fields.join(", "))
            }
            Self::Other(text) => f.write_str(text),
        }
    }
}
