//! A rule as users write it, in the configuration or through the API.

use serde::{Deserialize, Deserializer, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Definition {
    pub id: String,
    #[serde(deserialize_with = "empty_if_null")]
    pub name: String,
    #[serde(deserialize_with = "empty_if_null")]
    pub description: String,
    pub sql: String,
    /// As in EMQX: a text such as `http:shop`, or an object with `function` and `args`.
    pub actions: Vec<serde_json::Value>,
    pub enable: bool,
    /// The topic for messages for which the rule fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_error: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "empty_if_null")]
    pub examples: Vec<Example>,
}

fn empty_if_null<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(reader: D) -> Result<T, D::Error> {
    Option::deserialize(reader).map(Option::unwrap_or_default)
}

impl Default for Definition {
    fn default() -> Self {
        let (id, name, description, sql) = Default::default();
        Self { id, name, description, sql, actions: Vec::new(), enable: true, on_error: None, examples: Vec::new() }
    }
}

/// A sample message and the expected rows. A rule that produces other rows is refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Example {
    pub topic: String,
    pub payload: String,
    /// A JSON array. A row may have further fields.
    pub rows: String,
}
