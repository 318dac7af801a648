//! Topics and payloads of Sparkplug B 3.0. This crate has no I/O and no clock.
//!
//! A payload has two forms in JSON. [`to_json`] and [`from_json`] keep every field under its protobuf name, as EMQX does.
//! A [`View`] is for people: each metric has one value, which is read according to its datatype.

mod birth;
mod compression;
mod datatype;
mod decoded;
mod error;
mod filter;
mod json;
mod messages;
mod node_views;
mod recorded;
mod scan;
#[cfg(test)]
mod tests;
mod topic;
mod view;

pub use birth::Birth;
pub use compression::unpack;
pub use decoded::Decoded;
pub use error::Error;
pub use filter::original_filters;
pub use json::{from_json, to_json};
pub use node_views::NodeViews;
pub use recorded::RecordedBirths;
pub use scan::count_elements;
pub use topic::{Kind, Topic, birth_topic, is_below_certificates};
pub use view::{MetricView, View};
