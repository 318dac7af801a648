//! The protobuf messages of the specification. Their field names are also the keys in JSON.
//!
//! The alternatives for a value are optional fields here, because serde cannot both flatten an enum and refuse unknown
//! keys. `scan` checks that at most one is set.

use serde::{Deserialize, Serialize};

use crate::json::{bytes, float};

/// A line has the number, name, Rust type and protobuf type of a field, and then the module for its JSON, if it needs one.
macro_rules! message {
    ($name:ident {
        $(optional $tag:tt $field:ident: $rust:ty, ($($kind:tt)+) $($with:literal)?;)*
        $(repeated $list_tag:tt $list:ident: $item:ty, ($($item_kind:tt)+);)*
    }) => {
        #[derive(prost::Message, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub(crate) struct $name {
            $(
                #[prost($($kind)+, optional, tag = $tag)]
                #[serde(skip_serializing_if = "Option::is_none" $(, with = $with)?)]
                pub(crate) $field: Option<$rust>,
            )*
            $(
                #[prost($($item_kind)+, repeated, tag = $list_tag)]
                pub(crate) $list: Vec<$item>,
            )*
        }
    };
}

message!(Payload {
    optional 1 timestamp: u64, (uint64);
    optional 3 seq: u64, (uint64);
    optional 4 uuid: String, (string);
    optional 5 body: Vec<u8>, (bytes) "bytes";
    repeated 2 metrics: Metric, (message);
});

message!(Metric {
    optional 1 name: String, (string);
    optional 2 alias: u64, (uint64);
    optional 3 timestamp: u64, (uint64);
    optional 4 datatype: u32, (uint32);
    optional 5 is_historical: bool, (bool);
    optional 6 is_transient: bool, (bool);
    optional 7 is_null: bool, (bool);
    optional 8 metadata: Box<MetaData>, (message);
    optional 9 properties: Box<PropertySet>, (message);
    optional 10 int_value: u32, (uint32);
    optional 11 long_value: u64, (uint64);
    optional 12 float_value: f32, (float) "float";
    optional 13 double_value: f64, (double) "float";
    optional 14 boolean_value: bool, (bool);
    optional 15 string_value: String, (string);
    optional 16 bytes_value: Vec<u8>, (bytes) "bytes";
    optional 17 dataset_value: Box<DataSet>, (message);
    optional 18 template_value: Box<Template>, (message);
    optional 19 extension_value: Extension, (message);
});

message!(MetaData {
    optional 1 is_multi_part: bool, (bool);
    optional 2 content_type: String, (string);
    optional 3 size: u64, (uint64);
    optional 4 seq: u64, (uint64);
    optional 5 file_name: String, (string);
    optional 6 file_type: String, (string);
    optional 7 md5: String, (string);
    optional 8 description: String, (string);
});

message!(PropertySet {
    repeated 1 keys: String, (string);
    repeated 2 values: PropertyValue, (message);
});

message!(PropertySetList {
    repeated 1 propertyset: PropertySet, (message);
});

message!(PropertyValue {
    optional 1 r#type: u32, (uint32);
    optional 2 is_null: bool, (bool);
    optional 3 int_value: u32, (uint32);
    optional 4 long_value: u64, (uint64);
    optional 5 float_value: f32, (float) "float";
    optional 6 double_value: f64, (double) "float";
    optional 7 boolean_value: bool, (bool);
    optional 8 string_value: String, (string);
    optional 9 propertyset_value: PropertySet, (message);
    optional 10 propertysets_value: PropertySetList, (message);
    optional 11 extension_value: Extension, (message);
});

message!(DataSet {
    optional 1 num_of_columns: u64, (uint64);
    repeated 2 columns: String, (string);
    repeated 3 types: u32, (uint32, packed = "false");
    repeated 4 rows: Row, (message);
});

message!(Row {
    repeated 1 elements: Cell, (message);
});

message!(Cell {
    optional 1 int_value: u32, (uint32);
    optional 2 long_value: u64, (uint64);
    optional 3 float_value: f32, (float) "float";
    optional 4 double_value: f64, (double) "float";
    optional 5 boolean_value: bool, (bool);
    optional 6 string_value: String, (string);
    optional 7 extension_value: Extension, (message);
});

message!(Template {
    optional 1 version: String, (string);
    optional 4 template_ref: String, (string);
    optional 5 is_definition: bool, (bool);
    repeated 2 metrics: Metric, (message);
    repeated 3 parameters: Parameter, (message);
});

message!(Parameter {
    optional 1 name: String, (string);
    optional 2 r#type: u32, (uint32);
    optional 3 int_value: u32, (uint32);
    optional 4 long_value: u64, (uint64);
    optional 5 float_value: f32, (float) "float";
    optional 6 double_value: f64, (double) "float";
    optional 7 boolean_value: bool, (bool);
    optional 8 string_value: String, (string);
    optional 9 extension_value: Extension, (message);
});

// Only its vendor knows the fields of an extension.
message!(Extension {});
