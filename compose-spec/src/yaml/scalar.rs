//! Resolves plain scalars as go-yaml does: YAML 1.2 booleans, YAML 1.1 octals, and no base-60 numbers.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::timestamp;
use crate::node::Value;

/// The prefix that the handle `!!` stands for.
pub const CORE_TAG_PREFIX: &str = "tag:yaml.org,2002:";

/// Resolves an untagged plain scalar to a value.
pub fn resolve(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Value::Null,
        "true" | "True" | "TRUE" => return Value::Bool(true),
        "false" | "False" | "FALSE" => return Value::Bool(false),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => return Value::Float(f64::INFINITY),
        "-.inf" | "-.Inf" | "-.INF" => return Value::Float(f64::NEG_INFINITY),
        "-0" => return Value::Float(-0.0),
        ".nan" | ".NaN" | ".NAN" => return Value::Float(f64::NAN),
        _ => {}
    }

    let first = text.as_bytes()[0];
    if !(first.is_ascii_digit() || matches!(first, b'+' | b'-' | b'.')) {
        return Value::String(text.into());
    }

    integer(text)
        .or_else(|| float(text))
        .or_else(|| timestamp::parse(text))
        .unwrap_or_else(|| Value::String(text.into()))
}

/// Like [`resolve`], with the booleans of YAML 1.1 and without timestamps.
pub fn resolve_for_kubernetes(text: &str) -> Value {
    match (text, resolve(text)) {
        ("y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON", _) => Value::Bool(true),
        ("n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF", _) => Value::Bool(false),
        (_, Value::Time(_)) => Value::String(text.into()),
        (_, value) => value,
    }
}

/// Resolves a scalar that has a YAML core schema tag. Returns `None` if the text is invalid for that tag.
pub fn tagged(tag: &str, text: &str) -> Option<Value> {
    match (tag, resolve(text)) {
        ("str", _) => Some(Value::String(text.into())),
        ("binary", _) => {
            let bytes = STANDARD.decode(text.replace('\n', "")).ok()?;
            Some(Value::String(String::from_utf8_lossy(&bytes).into_owned()))
        }
        ("null", Value::Null) => Some(Value::Null),
        ("bool", value @ Value::Bool(_)) => Some(value),
        ("int", value @ Value::Int(_)) => Some(value),
        ("float", value @ Value::Float(_)) => Some(value),
        ("float", Value::Int(value)) => Some(Value::Float(value as f64)),
        ("timestamp", value @ Value::Time(_)) => Some(value),
        ("null" | "bool" | "int" | "float" | "timestamp", _) => None,
        _ => Some(Value::String(text.into())),
    }
}

fn integer(text: &str) -> Option<Value> {
    let plain = text.replace('_', "");
    let (negative, digits) = match plain.as_bytes().first()? {
        b'-' => (true, &plain[1..]),
        b'+' => (false, &plain[1..]),
        _ => (false, plain.as_str()),
    };

    let (radix, digits) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &digits[2..]),
        [b'0', b'o' | b'O', ..] => (8, &digits[2..]),
        [b'0', b'b' | b'B', ..] => (2, &digits[2..]),
        [b'0', _, ..] => (8, &digits[1..]),
        _ => (10, digits),
    };
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return None;
    }

    let magnitude = i128::from_str_radix(digits, radix).ok()?;
    let value = if negative { -magnitude } else { magnitude };
    let fits = i64::try_from(value).is_ok() || u64::try_from(value).is_ok();
    fits.then_some(Value::Int(value))
}

/// Parses `[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?`, ignoring underscores.
fn float(text: &str) -> Option<Value> {
    let plain = if text.starts_with("._") { return None } else { text.replace('_', "") };
    let unsigned = plain.strip_prefix(['-', '+']).unwrap_or(&plain);
    let (mantissa, exponent) = match unsigned.find(['e', 'E']) {
        Some(at) => (&unsigned[..at], Some(&unsigned[at + 1..])),
        None => (unsigned, None),
    };
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let mantissa_valid = match mantissa.split_once('.') {
        Some((whole, part)) => digits(whole) && digits(part) && !(whole.is_empty() && part.is_empty()),
        None => !mantissa.is_empty() && digits(mantissa),
    };
    let exponent_valid = exponent.is_none_or(|exponent| {
        let exponent = exponent.strip_prefix(['-', '+']).unwrap_or(exponent);
        !exponent.is_empty() && digits(exponent)
    });
    if !mantissa_valid || !exponent_valid {
        return None;
    }
    plain.parse().ok().filter(|number: &f64| number.is_finite()).map(Value::Float)
}
