//! Format strings take no width or precision from a variable, because Rust's formatter panics above 65,535.

use std::fs;

use super::source::{location, root, rust_files};

/// The files that may do so, each with what bounds the value.
const ALLOWED: &[(&str, &str)] = &[
    ("crates/builder/src/solve/stage.rs", "the digits of an integer"),
    ("crates/docker-types/src/convert/human.rs", "constants of the callers"),
    ("crates/format1/src/model/duration.rs", "the digits of an integer"),
    ("crates/format1/src/template/printf.rs", "FLOAT_DIGITS_MAX"),
    ("crates/model/src/syntax/duration.rs", "the digits of an integer"),
    ("crates/template/src/printf.rs", "FLOAT_DIGITS_MAX"),
    ("manager/src/state/nodes.rs", "OBJECT_ID_LEN"),
    ("tools/tidy/src/widths.rs", "examples that are not formatted"),
];

pub fn violations() -> Vec<String> {
    let mut found = Vec::new();
    for path in rust_files() {
        if ALLOWED.iter().any(|(allowed, _)| path == root().join(allowed)) {
            continue;
        }

        let text = fs::read_to_string(&path).unwrap();
        for (index, _) in text.lines().enumerate().filter(|(_, line)| has_variable_width(line)) {
            found.push(format!("{}: a variable width can panic; use table::pad or repeat", location(&path, index + 1)));
        }
    }
    found
}

fn is_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

fn has_variable_width(line: &str) -> bool {
    let mut placeholders = line.split('{').skip(1).filter_map(|rest| rest.split_once('}')?.0.split_once(':'));
    placeholders.any(|(argument, options)| {
        let is_format = argument.chars().all(is_name) && !options.contains([' ', '"']);
        is_format && (options.contains(".*") || options.rsplit('$').skip(1).any(ends_with_variable))
    })
}

/// Returns whether `text` ends with the name or position of an argument, and not with that of a constant.
fn ends_with_variable(text: &str) -> bool {
    text.ends_with(|c: char| c.is_ascii_lowercase() || c.is_ascii_digit())
}

#[test]
fn variable_widths_are_detected() {
    for line in ["{cell:width$}", "{} {:>1$}", "{x:.*e}", "{x:WIDTH$.digits$}"] {
        assert!(has_variable_width(line), "{line}");
    }
    for line in ["{cell:24}", "{:BAR_WIDTH$}", "${A:-$b}", "{image: a$b}"] {
        assert!(!has_variable_width(line), "{line}");
    }
}
