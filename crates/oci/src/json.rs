//! Deserializes JSON by the rules of Go's `encoding/json`, which Docker's clients and published images rely on.
//!
//! Field names match in any case, unknown fields are ignored, and `null` is the zero value of every type. Structs need
//! `#[serde(default)]`. Serde bypasses these rules inside `flatten` and `untagged`: to read two structs from one
//! object, call [`from_value`] twice.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, Visitor};
use serde_json::{Error, Value};

/// A value of the wrong type. The message starts with its path, such as `HostConfig.Memory`.
pub type InvalidField = serde_path_to_error::Error<Error>;

/// Converts parsed JSON to `T`.
///
/// # Errors
/// Fails if a value has the wrong type or is out of range.
pub fn from_value<T: DeserializeOwned>(value: &Value) -> Result<T, InvalidField> {
    serde_path_to_error::deserialize(Lenient(value))
}

/// Maximum number of values for [`parse`]. A parsed value can need a hundred times the memory of its text.
const VALUE_LIMIT: usize = 250_000;

/// Parses a document. Invalid UTF-8 and unpaired surrogates become U+FFFD, and the last of repeated keys wins.
///
/// # Errors
/// Fails if the syntax is invalid, or the document has more than 250,000 values.
pub fn parse(bytes: &[u8]) -> Result<Value, Error> {
    serde_json::from_slice(&repair(bytes)?)
}

/// Like [`parse`], for the body of a request. A closing bracket after the value ends the input, because dockerd looks
/// for further content with Go's `Decoder.More`.
///
/// # Errors
/// See [`parse`].
pub fn parse_request(bytes: &[u8]) -> Result<Value, Error> {
    let text = repair(bytes)?;
    serde_json::from_slice(&text).or_else(|error| {
        let mut values = serde_json::Deserializer::from_slice(&text).into_iter::<Value>();
        let first = values.next().and_then(Result::ok);
        let rest = text.get(values.byte_offset()..).unwrap_or_default();
        first.filter(|_| matches!(rest.trim_ascii_start(), [b'}' | b']', ..])).ok_or(error)
    })
}

/// Returns the text as serde can read it, unless it has too many values.
fn repair(bytes: &[u8]) -> Result<Vec<u8>, Error> {
    let mut text = String::from_utf8_lossy(bytes).into_owned().into_bytes();
    let mut in_string = false;
    let mut values = 0;
    let mut at = 0;

    while at < text.len() {
        match text[at] {
            b'"' => in_string = !in_string,
            b'\\' => at += repair_escape(&mut text[at..]),
            b',' | b'[' | b'{' if !in_string && !matches!(text.get(at + 1), Some(b']' | b'}')) => values += 1,
            _ => {}
        }
        at += 1;
    }

    if values > VALUE_LIMIT {
        return Err(serde::de::Error::custom(format!("it has {values} values, more than the limit of {VALUE_LIMIT}")));
    }
    Ok(text)
}

/// Replaces an unpaired surrogate at the start of `text`. Returns how many bytes to skip after the backslash.
fn repair_escape(text: &mut [u8]) -> usize {
    let unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
    };

    match (unit(0), unit(6)) {
        (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => return 11,
        (Some(0xd800..=0xdfff), _) => text[2..6].copy_from_slice(b"fffd"),
        _ => {}
    }
    1
}

/// Reads Docker's `StrSlice`, in which one string is a list of one element.
pub fn string_or_list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<String>>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a string or a list of strings")]
    enum Words {
        One(String),
        Many(Vec<String>),
    }
    Ok(Option::<Words>::deserialize(deserializer)?.map(|words| match words {
        Words::One(word) => vec![word],
        Words::Many(words) => words,
    }))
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
    fn text_is_repaired_as_in_go() {
        for (text, expected) in [
            (&b"\"caf\xe9\""[..], "caf\u{fffd}"),
            (&br#""\ud83d\ude00""#[..], "\u{1f600}"),
            (&br#""\ud83d\ud83d\ude00""#[..], "\u{fffd}\u{1f600}"),
            (&br#""\ude00x""#[..], "\u{fffd}x"),
            (&br#""\\ud800\"""#[..], "\\ud800\""),
        ] {
            assert_eq!(parse(text).unwrap(), expected);
        }
        assert!(parse(br#""\ud8"#).is_err());
    }

    #[test]
    fn number_of_values_is_limited() {
        let list = format!("[{}0]", "0,".repeat(VALUE_LIMIT));
        assert!(parse(list.as_bytes()).unwrap_err().to_string().contains("250001 values"));
        parse(format!("\"{list}\"").as_bytes()).unwrap();
    }

    #[test]
    fn error_names_the_field() {
        let error = from_value::<Sample>(&json!({"Children": [{"memory": "1g"}]})).unwrap_err().to_string();
        assert!(error.starts_with("Children[0].Memory: invalid type"), "{error}");
        assert!(from_value::<Sample>(&json!([1])).is_err());
    }
}
