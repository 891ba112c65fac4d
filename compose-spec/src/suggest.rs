//! Suggestions and hints for error messages.

use model::spelling::edit_distance;

use crate::node::{Node, Value};

/// Returns the candidate that `word` is most likely a misspelling of.
pub fn closest<'a>(word: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let lower = word.to_lowercase().replace('-', "_");
    let allowed = 1 + word.chars().count() / 4;
    let is_part = |name: &str| {
        (lower.len() > 2 && name.to_lowercase().contains(&lower)) || (name.len() > 3 && lower.contains(name))
    };

    candidates
        .filter_map(|name| match edit_distance(&lower, &name.to_lowercase()) {
            distance if distance <= allowed => Some((0, distance, name)),
            distance if is_part(name) => Some((1, distance, name)),
            _ => None,
        })
        .min()
        .map(|(_, _, name)| name)
}

/// Formats the suffix `, did you mean "x"?`, or returns an empty string if there is no suggestion.
pub fn did_you_mean(likely: Option<&str>) -> String {
    likely.map(|name| format!(", did you mean {name:?}?")).unwrap_or_default()
}

/// Returns a hint for fixing a value of the wrong type. `expected` describes the allowed types.
pub fn type_hint(expected: &str, node: &Node) -> String {
    let wants = |what: &str| expected.split([',', ' ']).any(|word| word == what);
    match &node.value {
        Value::Int(_) | Value::Float(_) | Value::Bool(_) | Value::Time(_) if wants("string") => ": quote it".into(),
        Value::Map(map) if wants("string") && !wants("mapping") => match map.iter().next() {
            Some((key, value)) if map.len() == 1 && value.scalar_text().is_some() => {
                let value = value.scalar_text().unwrap_or_default();
                format!(": if it is text, quote it: \"{key}: {value}\"")
            }
            _ => String::new(),
        },
        Value::String(text) if expected == "a list" => format!(": write [{text:?}]"),
        Value::Int(number) if expected == "a list" => format!(": write [{number}]"),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::closest;

    #[test]
    fn suggests_closest_candidate() {
        let words = ["image", "memory", "pids", "service_healthy", "service_started", "ipv4_address"];
        for (word, expected) in [
            ("imgae", Some("image")),
            ("Image", Some("image")),
            ("mem", Some("memory")),
            ("healthy", Some("service_healthy")),
            ("ipv4", Some("ipv4_address")),
            ("command", None),
            ("", None),
        ] {
            assert_eq!(closest(word, words.into_iter()), expected, "{word}");
        }
    }
}
