//! Parses and substitutes `$NAME` and `${NAME…}`.
//!
//! ```text
//! $$ → $     $NAME   ${NAME}
//! ${NAME:-w} ${NAME-w}  default     ${NAME:?w} ${NAME?w}  error     ${NAME:+w} ${NAME+w}  replacement
//! ```
//! `w` is also interpolated, but only if it is used. A `$` followed by anything else is literal.

use super::Lookup;
use crate::budget::{Budget, TooLarge};

/// Maximum nesting depth of `${A:-${B:-…}}`.
const DEPTH_LIMIT: usize = 32;

/// An error in substituting variables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TemplateError {
    /// A `${` does not start a valid substitution.
    Invalid,
    /// A variable required by `:?` or `?` has no value. The reason may be empty.
    Required { name: String, reason: String },
    /// Substitutions are nested deeper than [`DEPTH_LIMIT`].
    TooDeep,
    /// The substituted values exceed the [`Budget`].
    TooLarge,
}

impl std::fmt::Display for TemplateError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Invalid => f.write_str("invalid template"),
            Self::Required { name, reason } if reason.is_empty() => {
                write!(f, "required variable {name} is missing a value")
            }
            Self::Required { name, reason } => write!(f, "required variable {name} is missing a value: {reason}"),
            Self::TooLarge => write!(f, "{TooLarge}"),
            Self::TooDeep => write!(f, "variable substitutions are nested deeper than {DEPTH_LIMIT} levels"),
        }
    }
}

/// Substitutes all variables in `text`. Adds to `missing` the names of unset variables that were replaced by an empty
/// string.
pub fn substitute(
    text: &str,
    lookup: &Lookup,
    missing: &mut Vec<String>,
    budget: &mut Budget,
) -> Result<String, TemplateError> {
    substitute_at_depth(text, lookup, missing, budget, 0)
}

fn substitute_at_depth(
    text: &str,
    lookup: &Lookup,
    missing: &mut Vec<String>,
    budget: &mut Budget,
    depth: usize,
) -> Result<String, TemplateError> {
    if depth > DEPTH_LIMIT {
        return Err(TemplateError::TooDeep);
    }

    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(dollar) = rest.find('$') {
        out.push_str(&rest[..dollar]);
        let after = &rest[dollar + 1..];
        let length = out.len();
        rest = match after.as_bytes().first() {
            Some(b'$') => {
                out.push('$');
                &after[1..]
            }
            Some(b'{') => {
                let (expression, tail) = split_braced(after)?;
                out.push_str(&evaluate(expression, lookup, missing, budget, depth)?);
                tail
            }
            _ => {
                let name = leading_name(after);
                if name.is_empty() {
                    out.push('$');
                } else {
                    out.push_str(&lookup_or_empty(name, lookup, missing));
                }
                &after[name.len()..]
            }
        };
        budget.charge(out.len() - length).map_err(|TooLarge| TemplateError::TooLarge)?;
    }

    out.push_str(rest);
    Ok(out)
}

fn lookup_or_empty(name: &str, lookup: &Lookup, missing: &mut Vec<String>) -> String {
    lookup(name).unwrap_or_else(|| {
        missing.push(name.to_owned());
        String::new()
    })
}

/// Returns the longest variable name at the start of `text`, or an empty string if there is none.
pub(super) fn leading_name(text: &str) -> &str {
    let bytes = text.as_bytes();
    if !bytes.first().is_some_and(|byte| byte.is_ascii_alphabetic() || *byte == b'_') {
        return "";
    }
    let end = bytes.iter().position(|byte| !(byte.is_ascii_alphanumeric() || *byte == b'_')).unwrap_or(bytes.len());
    &text[..end]
}

/// Splits `{…}…` into the text between the braces and the text after them.
///
/// Finds the closing brace the same way as compose-go: braces must balance, but the character after an opening brace is
/// skipped. If they do not balance, the last closing brace on the line ends the expression.
pub(super) fn split_braced(text: &str) -> Result<(&str, &str), TemplateError> {
    let after_name = 1 + leading_name(&text[1..]).len();
    if text.as_bytes().get(after_name) == Some(&b'}') {
        return Ok((&text[1..after_name], &text[after_name + 1..]));
    }

    let mut open = 0usize;
    let mut end = None;
    let mut is_skipped = false;
    for (at, byte) in text.bytes().take_while(|byte| *byte != b'\n').enumerate() {
        if byte == b'}' {
            end = Some(at);
        }
        match byte {
            _ if is_skipped => is_skipped = false,
            b'{' => (open, is_skipped) = (open + 1, true),
            b'}' if open <= 1 => break,
            b'}' => open -= 1,
            _ => {}
        }
    }

    let end = end.ok_or(TemplateError::Invalid)?;
    Ok((&text[1..end], &text[end + 1..]))
}

fn evaluate(
    expression: &str,
    lookup: &Lookup,
    missing: &mut Vec<String>,
    budget: &mut Budget,
    depth: usize,
) -> Result<String, TemplateError> {
    let name = leading_name(expression);
    if name.is_empty() {
        return Err(TemplateError::Invalid);
    }

    let rest = &expression[name.len()..];
    if rest.is_empty() {
        return Ok(lookup_or_empty(name, lookup, missing));
    }

    let (blank_is_unset, operation) = match rest.strip_prefix(':') {
        Some(operation) => (true, operation),
        None => (false, rest),
    };
    let (operator, word) = operation.split_at_checked(1).ok_or(TemplateError::Invalid)?;
    let value = lookup(name).filter(|value| !(blank_is_unset && value.is_empty()));

    match (operator, value) {
        ("-", Some(value)) | ("?", Some(value)) => Ok(value),
        ("-", None) | ("+", Some(_)) => substitute_at_depth(word, lookup, missing, budget, depth + 1),
        ("+", None) => Ok(String::new()),
        ("?", None) => {
            let reason = substitute_at_depth(word, lookup, missing, budget, depth + 1)?;
            Err(TemplateError::Required { name: name.to_owned(), reason })
        }
        _ => Err(TemplateError::Invalid),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn env(name: &str) -> Option<String> {
        match name {
            "FOO" => Some("first".into()),
            "EMPTY" => Some(String::new()),
            _ => None,
        }
    }

    fn sub(text: &str) -> Result<String, TemplateError> {
        substitute(text, &env, &mut Vec::new(), &mut Budget::default())
    }

    #[test]
    fn substitutes_all_variable_forms() {
        for (text, expected) in [
            ("$$", "$"),
            ("$FOO-x", "first-x"),
            ("${FOO}", "first"),
            ("a $ b ^R$", "a $ b ^R$"),
            ("${U:-d}", "d"),
            ("${EMPTY:-d}", "d"),
            ("${EMPTY-d}", ""),
            ("${U:-${V:-x}}", "x"),
            ("${A:-{}}", "{}"),
            ("${C-x:-y}", "x:-y"),
            ("${FOO:+r}|${EMPTY:+r}|${EMPTY+r}|${U+r}", "r||r|"),
            ("${U:-a} ${FOO}", "a first"),
            ("${FOO:-${}}", "first"),
            ("$1", "$1"),
            ("é$FOOé", "éfirsté"),
        ] {
            assert_eq!(sub(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_templates_and_missing_required_variables() {
        for text in ["${", "${}", "${ x}", "${x!}", "${U:-${}}", "${FOO:}", "${FOO:é}", "${U:-a\n}", "${A:-{}}${FOO}"]
        {
            assert_eq!(sub(text), Err(TemplateError::Invalid), "{text}");
        }
        assert_eq!(sub("${U?why $FOO}").unwrap_err().to_string(), "required variable U is missing a value: why first");
        assert_eq!(sub(&("${U-".repeat(99) + &"}".repeat(99))), Err(TemplateError::TooDeep));
    }

    proptest! {
        #[test]
        fn arbitrary_input_never_panics(text in r"[\PC\n]{0,40}", braces in r"[${}:?+\-FOU é]{0,40}") {
            let _ = sub(&text);
            let _ = sub(&braces);
        }
    }
}
