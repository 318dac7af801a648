//! The readable form of a payload.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::birth::Birth;
use crate::error::Error;
use crate::json::float;
use crate::messages::{Cell, DataSet, Metric, Parameter, PropertySet, Row, Template};
use crate::{datatype, scan};

/// About what a metric and a value take in JSON, apart from their texts.
const METRIC_SIZE: usize = 64;
const VALUE_SIZE: usize = 16;
const GOOD_QUALITY: i64 = 192;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// In milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timestamp: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seq: Option<u64>,
    /// Whether the last metrics may be missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
    pub metrics: Vec<MetricView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetricView {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alias: Option<u64>,
    /// Without it, an integer is shown without a sign, and an array as base64.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub datatype: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timestamp: Option<u64>,
    pub value: Value,
    /// The property `Quality`: 0 is bad, 192 is good, and 500 is stale. Without it, the value is good.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quality: Option<Value>,
    /// Whether this is an earlier reading, and not the current value.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_historical: bool,
}

impl MetricView {
    /// The value, followed by any reason not to take it for a good and current one, as in `7(quality=0,historical)`.
    #[must_use]
    pub fn marked_value(&self) -> String {
        let quality = self.quality.as_ref().filter(|it| **it != GOOD_QUALITY).map(|it| format!("quality={it}"));
        let marks: Vec<String> = quality.into_iter().chain(self.is_historical.then(|| "historical".into())).collect();
        if marks.is_empty() { self.value.to_string() } else { format!("{}({})", self.value, marks.join(",")) }
    }
}

impl View {
    /// Takes missing names and datatypes from `birth`. The view is truncated at about `max_size` bytes of JSON.
    ///
    /// # Errors
    /// The payload is damaged, or exceeds a limit.
    pub fn new(payload: &[u8], birth: Option<&Birth>, max_size: usize) -> Result<Self, Error> {
        let (payload, mut builder) = (scan::decode(payload)?, Builder { size_left: max_size });
        let mut view = Self { timestamp: payload.timestamp, seq: payload.seq, ..Self::default() };
        for metric in payload.metrics {
            match builder.metric(metric, birth) {
                Err(Error::TooLarge) => return Ok(Self { truncated: true, ..view }),
                metric => view.metrics.push(metric?),
            }
        }
        Ok(view)
    }
}

/// Takes the alternatives for a value that metrics, parameters and properties have in common with cells.
macro_rules! cell_of {
    ($from:ident) => {
        Cell {
            int_value: $from.int_value,
            long_value: $from.long_value,
            float_value: $from.float_value,
            double_value: $from.double_value,
            boolean_value: $from.boolean_value,
            string_value: $from.string_value,
            extension_value: $from.extension_value,
        }
    };
}

struct Builder {
    size_left: usize,
}

impl Builder {
    fn charge(&mut self, size: usize) -> Result<(), Error> {
        self.size_left = self.size_left.checked_sub(size).ok_or(Error::TooLarge)?;
        Ok(())
    }

    fn leaf(&mut self, value: impl Into<Value>) -> Result<Value, Error> {
        let value = value.into();
        self.charge(VALUE_SIZE + value.as_str().map_or(0, str::len)).map(|()| value)
    }

    fn metric(&mut self, metric: Metric, birth: Option<&Birth>) -> Result<MetricView, Error> {
        let declared = birth.and_then(|birth| birth.find(&metric));
        let datatype = metric.datatype.filter(|it| *it != 0).or_else(|| declared?.datatype).and_then(datatype::name);
        let name = metric.name.filter(|name| !name.is_empty()).or_else(|| Some(declared?.name.clone()));
        self.charge(METRIC_SIZE + name.as_ref().map_or(0, String::len))?;
        let value = match (metric.bytes_value, metric.dataset_value, metric.template_value) {
            _ if metric.is_null == Some(true) => Value::Null,
            (Some(bytes), ..) => self.bytes(&bytes, datatype)?,
            (_, Some(dataset), _) => self.dataset(*dataset)?,
            (.., Some(template)) => self.template(*template, declared.map(|it| &it.members))?,
            _ => self.scalar(cell_of!(metric), datatype)?,
        };
        let (alias, timestamp) = (metric.alias, metric.timestamp);
        let quality = metric.properties.and_then(|properties| self.quality(*properties)).transpose()?;
        let is_historical = metric.is_historical == Some(true);
        Ok(MetricView { name, alias, datatype: datatype.map(Into::into), timestamp, value, quality, is_historical })
    }

    fn quality(&mut self, PropertySet { keys, values }: PropertySet) -> Option<Result<Value, Error>> {
        let (_, quality) = keys.iter().zip(values).find(|(key, _)| key.eq_ignore_ascii_case("Quality"))?;
        let datatype = quality.r#type.and_then(datatype::name).or(Some("Int32"));
        Some(self.scalar(cell_of!(quality), datatype))
    }

    fn scalar(&mut self, cell: Cell, datatype: Option<&str>) -> Result<Value, Error> {
        self.leaf(match cell {
            Cell { int_value: Some(raw), .. } => datatype::integer(raw.into(), datatype),
            Cell { long_value: Some(raw), .. } => datatype::integer(raw, datatype),
            Cell { float_value: Some(number), .. } => float::value(number),
            Cell { double_value: Some(number), .. } => float::value(number),
            Cell { boolean_value: Some(boolean), .. } => boolean.into(),
            Cell { string_value: Some(text), .. } => text.into(),
            Cell { extension_value: Some(_), .. } => json!({}),
            _ => Value::Null,
        })
    }

    fn bytes(&mut self, bytes: &[u8], datatype: Option<&str>) -> Result<Value, Error> {
        match datatype.and_then(|datatype| datatype::array(bytes, datatype)) {
            Some(elements) => elements?.map(|element| self.leaf(element)).collect(),
            None => self.leaf(STANDARD.encode(bytes)),
        }
    }

    fn dataset(&mut self, DataSet { columns, types, rows, .. }: DataSet) -> Result<Value, Error> {
        let row = |Row { elements }| {
            if elements.len() != types.len() {
                return Err(Error::invalid("a row of a DataSet does not have one cell for each column"));
            }
            self.charge(VALUE_SIZE)?;
            elements.into_iter().zip(&types).map(|(cell, number)| self.scalar(cell, datatype::name(*number))).collect()
        };
        let rows: Vec<Value> = rows.into_iter().map(row).collect::<Result<_, _>>()?;
        let columns = columns.into_iter().map(|name| self.leaf(name)).collect::<Result<_, _>>()?;
        let types = types.into_iter().map(|number| self.leaf(datatype::name(number))).collect::<Result<_, _>>()?;
        Ok(Value::from_iter([("columns", columns), ("types", types), ("rows", Value::Array(rows))]))
    }

    fn template(&mut self, template: Template, members: Option<&Birth>) -> Result<Value, Error> {
        let metrics = template.metrics.into_iter().map(|metric| self.metric(metric, members).map(into_json));
        let mut object = Value::from_iter([("metrics", metrics.collect::<Result<Value, _>>()?)]);
        if !template.parameters.is_empty() {
            let parameters = template.parameters.into_iter().map(|parameter| self.parameter(parameter));
            object["parameters"] = parameters.collect::<Result<_, _>>()?;
        }
        if let Some(name) = template.template_ref {
            object["template_ref"] = self.leaf(name)?;
        }
        Ok(object)
    }

    fn parameter(&mut self, parameter: Parameter) -> Result<Value, Error> {
        self.charge(METRIC_SIZE + parameter.name().len())?;
        let datatype = parameter.r#type.and_then(datatype::name);
        Ok(json!({ "name": parameter.name, "type": datatype, "value": self.scalar(cell_of!(parameter), datatype)? }))
    }
}

/// Moves the value, which would otherwise be copied once for each template around it.
fn into_json(mut metric: MetricView) -> Value {
    let value = metric.value.take();
    let mut object = json!(metric);
    object["value"] = value;
    object
}
