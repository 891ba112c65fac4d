//! Deserializes JSON by the rules of Go's `encoding/json`, which Docker's clients rely on.
//!
//! Field names match in any case, unknown fields are ignored, and `null` is the zero value of every type. Structs need
//! `#[serde(default)]`. Serde bypasses these rules inside `flatten` and `untagged`: to read two structs from one
//! object, call [`from_value`] twice.

use std::collections::BTreeMap;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, Visitor};
use serde_json::{Error, Value};

/// A value of the wrong type. The message starts with its path, such as `HostConfig.Memory`.
pub type InvalidField = serde_path_to_error::Error<Error>;

/// Parses the body of a request. Invalid UTF-8 and unpaired surrogates become U+FFFD. A closing bracket after the value
/// ends the input, because dockerd looks for further content with Go's `Decoder.More`.
///
/// # Errors
/// Fails on any other syntax error.
pub fn parse(bytes: &[u8]) -> Result<Value, Error> {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    replace_unpaired_surrogates(&mut text);

    serde_json::from_str(&text).or_else(|error| {
        let mut values = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
        let first = values.next().and_then(Result::ok);
        let rest = text.get(values.byte_offset()..).unwrap_or_default();
        first.filter(|_| rest.trim_start().starts_with(['}', ']'])).ok_or(error)
    })
}

fn replace_unpaired_surrogates(json: &mut String) {
    let mut at = 0;
    while let Some(distance) = json.get(at..).and_then(|rest| rest.find('\\')) {
        at += distance;
        match (escaped_unit(json, at), escaped_unit(json, at + 6)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => at += 12,
            (Some(0xd800..=0xdfff), _) => json.replace_range(at..at + 6, r"\ufffd"),
            _ => at += 2,
        }
    }
}

/// Reads the escape `\uXXXX` at the offset `at`.
fn escaped_unit(json: &str, at: usize) -> Option<u16> {
    u16::from_str_radix(json.get(at..at + 6)?.strip_prefix(r"\u")?, 16).ok()
}

/// Converts parsed JSON to `T`.
///
/// # Errors
/// Fails if a value has the wrong type or is out of range.
pub fn from_value<T: DeserializeOwned>(value: &Value) -> Result<T, InvalidField> {
    serde_path_to_error::deserialize(Lenient(value))
}

struct Lenient<'de>(&'de Value);

impl<'de> IntoDeserializer<'de, Error> for Lenient<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Implements `Deserializer` methods that read `null` as `$zero`.
macro_rules! null_is {
    ($zero:expr => $($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            if self.0.is_null() { Value::from($zero).$method(visitor) } else { self.deserialize_any(visitor) }
        }
    )*};
}

impl<'de> Deserializer<'de> for Lenient<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Array(items) => visitor.visit_seq(SeqDeserializer::new(items.iter().map(Lenient))),
            Value::Object(entries) => visitor
                .visit_map(MapDeserializer::new(entries.iter().map(|(key, value)| (key.as_str(), Lenient(value))))),
            scalar => scalar.deserialize_any(visitor),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if !self.0.is_object() && !self.0.is_null() {
            return self.0.deserialize_map(visitor);
        }
        // If a field is repeated in another case, the last value wins.
        let mut known = BTreeMap::new();
        for (key, value) in self.0.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null()) {
            if let Some(field) = fields.iter().find(|field| field.eq_ignore_ascii_case(key)) {
                known.insert(*field, Lenient(value));
            }
        }
        visitor.visit_map(MapDeserializer::new(known.into_iter()))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0.deserialize_enum(name, variants, visitor)
    }

    null_is!(false => deserialize_bool);
    null_is!(0 => deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_f32 deserialize_f64);
    null_is!(0 => deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    null_is!("" => deserialize_str deserialize_string);
    null_is!(Vec::<Value>::new() => deserialize_seq);
    null_is!(serde_json::Map::new() => deserialize_map);
    serde::forward_to_deserialize_any!(char bytes byte_buf unit unit_struct tuple tuple_struct identifier ignored_any);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[derive(Debug, Default, PartialEq, serde::Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Sample {
        memory: u64,
        labels: BTreeMap<String, String>,
        children: Vec<Sample>,
    }

    #[test]
    fn field_names_ignore_case_but_map_keys_do_not() {
        let value = json!({"Memory": 1, "memory": 2, "LABELS": {"a": "1", "A": null}, "children": [null], "Other": 1});
        let labels = BTreeMap::from([("a".into(), "1".into()), ("A".into(), String::new())]);
        assert_eq!(
            from_value::<Sample>(&value).unwrap(),
            Sample { memory: 2, labels, children: vec![Sample::default()] }
        );
    }

    #[test]
    fn truncated_escapes_are_errors() {
        for text in [r#""\"#, r#""\é""#, r#""\ud80é""#, r#""\ud800\u"#, "}"] {
            assert!(parse(text.as_bytes()).is_err(), "{text}");
        }
    }

    #[test]
    fn error_names_the_field() {
        let error = from_value::<Sample>(&json!({"Children": [{"memory": "1g"}]})).unwrap_err().to_string();
        assert!(error.starts_with("Children[0].Memory: invalid type"), "{error}");
        assert!(from_value::<Sample>(&json!([1])).is_err());
    }
}
