//! Converts the YAML subset that vendor tools generate to JSON: a single document without anchors or tags.

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError};
use serde_json::{Map, Value};

/// Limits on nesting depth and node count. Both are far above any real CDI specification.
const MAX_DEPTH: usize = 32;
const MAX_NODES: usize = 200_000;

/// The reason why a YAML file was rejected. Line numbers start at 1.
#[derive(Debug, thiserror::Error)]
pub enum YamlError {
    #[error("not valid YAML: {}", .0.info())]
    Syntax(#[from] ScanError),
    #[error("line {line}: duplicate key {key:?}")]
    DuplicateKey { line: usize, key: String },
    #[error("line {line}: {reason}")]
    Unsupported { line: usize, reason: &'static str },
    #[error("the YAML file is empty")]
    Empty,
}

/// A sequence or mapping that is still being parsed.
enum Frame {
    List(Vec<Value>),
    Map(Map<String, Value>, Option<String>),
}

/// Parses the first YAML document in `text`.
pub fn parse(text: &str) -> Result<Value, YamlError> {
    let mut parser = Parser::new_from_str(text);
    let mut stack: Vec<Frame> = Vec::new();
    let mut nodes = 0;
    while let Some(event) = parser.next_event() {
        let (event, span) = event?;
        let line = span.start.line();
        let at = |reason| YamlError::Unsupported { line, reason };
        nodes += 1;
        if nodes > MAX_NODES || stack.len() > MAX_DEPTH {
            return Err(at("the file is too large or too deeply nested"));
        }
        let value = match event {
            Event::Scalar(text, style, 0, None) => match stack.last_mut() {
                Some(Frame::Map(map, key @ None)) => {
                    if map.contains_key(text.as_ref()) {
                        return Err(YamlError::DuplicateKey { line, key: text.into_owned() });
                    }
                    *key = Some(text.into_owned());
                    continue;
                }
                _ if style == ScalarStyle::Plain => parse_plain_scalar(&text),
                _ => Value::String(text.into_owned()),
            },
            Event::SequenceStart(0, None) => {
                stack.push(Frame::List(Vec::new()));
                continue;
            }
            Event::MappingStart(0, None) => {
                if let Some(Frame::Map(_, None)) = stack.last() {
                    return Err(at("a mapping key must be a scalar"));
                }
                stack.push(Frame::Map(Map::new(), None));
                continue;
            }
            Event::SequenceEnd | Event::MappingEnd => match stack.pop() {
                Some(Frame::List(list)) => Value::Array(list),
                Some(Frame::Map(map, _)) => Value::Object(map),
                None => return Err(at("unexpected end of a sequence or mapping")),
            },
            Event::Scalar(..) | Event::SequenceStart(..) | Event::MappingStart(..) | Event::Alias(_) => {
                return Err(at("anchors, aliases and tags are not supported in a CDI specification"));
            }
            Event::StreamEnd => break,
            _ => continue,
        };
        match stack.last_mut() {
            None => return Ok(value),
            Some(Frame::List(list)) => list.push(value),
            Some(Frame::Map(map, key)) => match key.take() {
                Some(key) => drop(map.insert(key, value)),
                None => return Err(at("a mapping key must be a scalar")),
            },
        }
    }
    Err(YamlError::Empty)
}

/// Parses an unquoted scalar using the YAML 1.2 core schema. As in Go's YAML library, a leading zero marks an octal
/// number.
fn parse_plain_scalar(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Value::Null,
        "true" | "True" | "TRUE" => return Value::Bool(true),
        "false" | "False" | "FALSE" => return Value::Bool(false),
        _ => {}
    }
    let octal = text.strip_prefix("0o").or_else(|| text.strip_prefix('0').filter(|digits| !digits.is_empty()));
    let number = match (octal, text.strip_prefix("0x")) {
        (_, Some(digits)) => i64::from_str_radix(digits, 16).ok(),
        (Some(digits), None) => i64::from_str_radix(digits, 8).ok(),
        (None, None) => text.parse().ok(),
    };
    number.map_or_else(|| Value::String(text.to_owned()), Value::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_yaml_subset_to_json() {
        let text = "a: 1\nb: ['x', \"2\", true, 0660, 0x10]\nc:\n- d: e f\n  g:\n- ~\n";
        let value = parse(text).unwrap();
        assert_eq!(
            value,
            serde_json::json!({"a": 1, "b": ["x", "2", true, 432, 16], "c": [{"d": "e f", "g": null}, null]})
        );
        for bad in ["", "a: &x 1", "a: *x", "a: !t 1", "a: 1\na: 2", "? {}\n: 1", "[", &"[".repeat(100)] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(text in "[\\[\\]{}:,a0&*!\" \n-]{0,60}") {
            let _ = parse(&text);
        }
    }
}
