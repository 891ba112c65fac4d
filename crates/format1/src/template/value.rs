//! The data that templates operate on: JSON values that distinguish Go structs from Go maps.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::Value as Json;

/// A template value, modeled on Go's types.
#[derive(Clone, PartialEq)]
pub enum Value {
    /// No value, such as the result of looking up a missing map key.
    None,
    Bool(bool),
    Integer(i64),
    Float(f64),
    Text(String),
    List(Vec<Value>),
    /// A Go map with sorted keys. Looking up a missing key is not an error.
    Map(BTreeMap<String, Value>),
    /// A Go struct with fixed fields. Looking up a missing field is an error.
    Struct(Box<StructValue>),
}

/// The contents of a Go struct.
#[derive(Clone, Default, PartialEq)]
pub struct StructValue {
    /// The fields in declaration order.
    pub fields: Vec<(String, Value)>,
}

impl Value {
    /// Returns the only data that replay evaluates templates on: `.Service.Labels`.
    pub fn of_service_labels(labels: &BTreeMap<String, String>) -> Self {
        let record = |name: &str, value| Self::Struct(Box::new(StructValue { fields: vec![(name.to_owned(), value)] }));
        let labels = labels.iter().map(|(key, value)| (key.clone(), Self::Text(value.clone())));
        record("Service", record("Labels", Self::Map(labels.collect())))
    }

    /// Converts the value to JSON. Struct fields keep their order, and map keys are sorted.
    pub fn to_json(&self) -> Json {
        match self {
            Self::None => Json::Null,
            Self::Bool(value) => Json::Bool(*value),
            Self::Integer(value) => Json::from(*value),
            Self::Float(value) => Json::from(*value),
            Self::Text(text) => Json::String(text.clone()),
            Self::List(items) => items.iter().map(Self::to_json).collect(),
            Self::Map(map) => Json::Object(map.iter().map(|(key, value)| (key.clone(), value.to_json())).collect()),
            Self::Struct(record) => {
                Json::Object(record.fields.iter().map(|(key, value)| (key.clone(), value.to_json())).collect())
            }
        }
    }

    /// Returns whether the value is truthy. Zero, empty and missing values are false, and a struct is always true.
    pub fn is_true(&self) -> bool {
        match self {
            Self::None => false,
            Self::Bool(value) => *value,
            Self::Integer(value) => *value != 0,
            Self::Float(value) => *value != 0.0,
            Self::Text(text) => !text.is_empty(),
            Self::List(items) => !items.is_empty(),
            Self::Map(map) => !map.is_empty(),
            Self::Struct(_) => true,
        }
    }

    /// Returns the Go type name, with as much detail as error messages need.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::None => "<nil>",
            Self::Bool(_) => "bool",
            Self::Integer(_) => "int",
            Self::Float(_) => "float64",
            Self::Text(_) => "string",
            Self::List(items) if !items.iter().all(Self::is_text) => "[]interface {}",
            Self::List(_) => "[]string",
            Self::Map(map) if !map.values().all(Self::is_text) => "map[string]interface {}",
            Self::Map(_) => "map[string]string",
            Self::Struct(_) => "struct",
        }
    }

    /// Formats the value as a Go template prints it (`%v`).
    pub fn print(&self) -> String {
        match self {
            Self::None => "<no value>".into(),
            Self::Bool(value) => value.to_string(),
            Self::Integer(value) => value.to_string(),
            Self::Float(value) => float_to_string(*value),
            Self::Text(text) => text.clone(),
            Self::List(items) => format!("[{}]", join_with_spaces(items.iter().map(Self::print_nested))),
            Self::Map(map) => {
                format!(
                    "map[{}]",
                    join_with_spaces(map.iter().map(|(key, value)| format!("{key}:{}", value.print_nested())))
                )
            }
            Self::Struct(record) => {
                format!("{{{}}}", join_with_spaces(record.fields.iter().map(|(_, value)| value.print_nested())))
            }
        }
    }

    /// Returns the approximate memory size of the value in bytes.
    pub fn size(&self) -> usize {
        let inside = match self {
            Self::Text(text) => text.len(),
            Self::List(items) => items.iter().map(Self::size).sum(),
            Self::Map(map) => map.iter().map(|(key, value)| key.len() + value.size()).sum(),
            Self::Struct(record) => record.fields.iter().map(|(_, value)| value.size()).sum(),
            _ => 0,
        };
        size_of::<Self>() + inside
    }

    /// Returns the number of scalars in the value, including map keys.
    pub fn leaf_count(&self) -> usize {
        match self {
            Self::List(items) => items.iter().map(Self::leaf_count).sum(),
            Self::Map(map) => map.values().map(|value| 1 + value.leaf_count()).sum(),
            Self::Struct(record) => record.fields.iter().map(|(_, value)| value.leaf_count()).sum(),
            _ => 1,
        }
    }

    fn is_text(&self) -> bool {
        matches!(self, Self::Text(_))
    }

    /// Formats the value as an element of a list, map or struct, where a missing value prints as `<nil>`.
    fn print_nested(&self) -> String {
        if *self == Self::None { "<nil>".into() } else { self.print() }
    }
}

fn join_with_spaces(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(" ")
}

/// Formats a float like Go's `%v`, which uses an exponent for magnitudes below 1e-4 or from 1e6 upward.
pub fn float_to_string(value: f64) -> String {
    if value.is_nan() {
        return "NaN".into();
    }
    if value.is_infinite() {
        return if value > 0.0 { "+Inf".into() } else { "-Inf".into() };
    }
    let size = value.abs();
    if size != 0.0 && !(1e-4..1e6).contains(&size) { go_exponent(&format!("{value:e}")) } else { value.to_string() }
}

/// Converts an exponent from Rust's format to Go's, which has a sign and at least two digits.
pub fn go_exponent(text: &str) -> String {
    let Some((digits, power)) = text.split_once('e') else { return text.to_owned() };
    let (sign, power) = power.strip_prefix('-').map_or(('+', power), |power| ('-', power));
    let mut out = digits.to_owned();
    let _ = write!(out, "e{sign}{power:0>2}");
    out
}
