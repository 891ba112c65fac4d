//! Parses `.env` and `env_file` files.
//!
//! A line is `KEY=VALUE` or `KEY: VALUE`, optionally preceded by `export`. A bare `KEY` inherits its value from the
//! environment. Unquoted values end at the end of the line or at ` #`, and are interpolated. Single-quoted values are
//! literal. Double-quoted values support escapes and are interpolated. Quoted values may span lines.

use indexmap::IndexMap;
use model::text::{ENTRIES_MAX, Lossy, TextError, invisible_hint, literal_entries};

use crate::budget::Budget;
use crate::error::{Error, Warning};
use crate::interpolate::{Lookup, template};
use crate::node::Span;

/// Variables in the order of their first appearance.
pub type Variables = IndexMap<String, String>;

/// The content of an env file.
pub enum EnvFile {
    /// Text that was not encrypted.
    Plain(Vec<u8>),
    /// Text that errors and warnings must not quote.
    Decrypted(Vec<u8>),
    /// The entries of a decrypted mapping, which need no parsing.
    Literal(Variables),
}

impl EnvFile {
    /// Like [`parse`].
    pub fn parse(
        &self,
        file: &str,
        lookup: &Lookup,
        into: &mut Variables,
        warnings: &mut Vec<Warning>,
    ) -> Result<(), Error> {
        match self {
            Self::Plain(bytes) => parse(bytes, file, lookup, into, warnings)?,
            Self::Literal(variables) => into.extend(variables.clone()),
            Self::Decrypted(bytes) => {
                // The name of an unset variable is often the rest of a password.
                let mut unset = Vec::new();
                parse(bytes, file, lookup, into, &mut unset).map_err(without_text)?;
                if !unset.is_empty() {
                    let message = format!(
                        "{file}: a value refers to a variable that is not set. \
                         To write a literal $, double it, or put the value into single quotes."
                    );
                    let reference = format!("{file}: a variable in an encrypted value");
                    warnings.push(Warning::new(Span::default(), message).about_unset(reference));
                }
            }
        }
        Ok(())
    }

    /// Like [`parse_raw`].
    pub fn parse_raw(&self, file: &str, lookup: &Lookup) -> Result<Variables, Error> {
        match self {
            Self::Plain(bytes) => parse_raw(bytes, file, lookup),
            Self::Decrypted(bytes) => parse_raw(bytes, file, lookup).map_err(without_text),
            Self::Literal(variables) => Ok(variables.clone()),
        }
    }
}

fn without_text(mut error: Error) -> Error {
    if let Error::EnvFile { reason, .. } = &mut error {
        *reason = "the decrypted line is invalid; check its name, quotes and $ signs with `sops edit`".into();
    }
    error
}

/// Parses an env file and adds its variables to `into`. Interpolation tries `lookup` first, then the variables parsed
/// so far. An unset variable produces a warning, because it is often a literal `$` in a password.
///
/// # Errors
/// Returns [`Error::EnvFile`] with `file` and the line number.
pub fn parse(
    bytes: &[u8],
    file: &str,
    lookup: &Lookup,
    into: &mut Variables,
    warnings: &mut Vec<Warning>,
) -> Result<(), Error> {
    let source = Lossy::decode(bytes).map_err(|error| in_file(file, error))?;
    let mut parser =
        Parser { source: &source, rest: &source.text, line: 1, lookup, into, unset: None, budget: Budget::default() };
    for _ in 0..=ENTRIES_MAX {
        let statement = parser.statement();
        if let Some(UnsetVariable { line, key, name }) = parser.unset.take() {
            let message = format!(
                "{file}: line {line}: The {name:?} variable is not set. Defaulting to a blank string. \
                 To write a literal $ in {key}, double it, or put the value into single quotes."
            );
            // A deployment's log must not show the name, which is often the rest of a password.
            let reference = format!("{file}:{line}: a variable in the value of {key}");
            warnings.push(Warning::new(Span::default(), message).about_unset(reference));
        }

        match statement {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            Err(reason) => return Err(Error::EnvFile { file: file.to_owned(), line: parser.line, reason }),
        }
    }

    let reason = format!("the file has more than {ENTRIES_MAX} entries");
    Err(Error::EnvFile { file: file.to_owned(), line: parser.line, reason })
}

/// Parses `KEY=VALUE` lines without quoting or interpolation (`format: raw`). A bare `KEY` is looked up.
///
/// # Errors
/// Returns [`Error::EnvFile`] with `file` and the line number.
pub fn parse_raw(bytes: &[u8], file: &str, lookup: &Lookup) -> Result<Variables, Error> {
    let entries = literal_entries(bytes).map_err(|error| in_file(file, error))?;
    let variable = |entry: &str| match entry.split_once('=') {
        Some((key, value)) => Some((key.to_owned(), value.to_owned())),
        None => Some((entry.to_owned(), lookup(entry)?)),
    };
    Ok(entries.iter().map(String::as_str).filter_map(variable).collect())
}

fn in_file(file: &str, error: TextError) -> Error {
    Error::EnvFile { file: file.to_owned(), line: error.line, reason: error.reason }
}

struct Parser<'a> {
    source: &'a Lossy<'a>,
    rest: &'a str,
    line: usize,
    lookup: &'a Lookup<'a>,
    into: &'a mut Variables,
    /// The first unset variable in the most recently parsed statement.
    unset: Option<UnsetVariable>,
    budget: Budget,
}

/// A reference to the unset variable `name` in the value of `key`.
struct UnsetVariable {
    line: usize,
    key: String,
    name: String,
}

/// Returns whether `c` is whitespace that does not end a line.
fn is_blank(c: char) -> bool {
    matches!(c, '\t' | '\u{b}' | '\u{c}' | '\r' | ' ' | '\u{85}' | '\u{a0}')
}

impl Parser<'_> {
    /// Parses one statement. Returns `false` at the end of the input.
    fn statement(&mut self) -> Result<bool, String> {
        if !self.skip_to_statement() {
            return Ok(false);
        }

        let Some((key, inherited)) = self.key()? else { return Ok(false) };
        if key.contains(' ') {
            return Err(format!("key {key:?} cannot contain a space"));
        }

        if inherited {
            if let Some(value) = (self.lookup)(&key) {
                self.into.insert(key, value);
            }
            return Ok(true);
        }

        let line = self.line;
        let mut unset = Vec::new();
        let value = self.value(&mut unset)?;
        if let Err(error) = self.source.check(&value, line) {
            self.line = line;
            return Err(error.reason);
        }

        self.unset = unset.into_iter().next().map(|name| UnsetVariable { line, key: key.clone(), name });
        self.into.insert(key, value);
        Ok(true)
    }

    fn skip_to_statement(&mut self) -> bool {
        loop {
            let trimmed = self.rest.trim_start();
            self.line += self.rest[..self.rest.len() - trimmed.len()].matches('\n').count();
            self.rest = trimmed;
            if !trimmed.starts_with('#') {
                return !trimmed.is_empty();
            }
            self.rest = trimmed.find('\n').map_or("", |end| &trimmed[end..]);
        }
    }

    /// Parses a key. Returns it with a flag that is true if no value follows, or `None` if no key remains.
    fn key(&mut self) -> Result<Option<(String, bool)>, String> {
        if let Some(rest) = self.rest.strip_prefix("export").filter(|rest| rest.starts_with(char::is_whitespace)) {
            self.rest = rest.trim_start_matches(is_blank);
        }

        for (at, c) in self.rest.char_indices() {
            match c {
                '=' | ':' | '\n' => {
                    let key = self.rest[..at].trim_end().to_owned();
                    self.rest = self.rest[at + 1..].trim_start_matches(is_blank);
                    self.line += usize::from(c == '\n' && !key.contains(' '));
                    return Ok(Some((key, c == '\n')));
                }
                '_' | '.' | '-' | '[' | ']' => {}
                _ if c.is_alphanumeric() || is_blank(c) => {}
                _ => {
                    let line = self.rest.lines().next().unwrap_or_default();
                    let character = c.to_string();
                    self.source.check(&character, self.line).map_err(|error| error.reason)?;
                    let hint = invisible_hint(&character);
                    return Err(format!("unexpected character {character:?} in variable name {line:?}{hint}"));
                }
            }
        }

        let key = self.rest.trim_end().to_owned();
        self.rest = "";
        Ok((!key.is_empty()).then_some((key, true)))
    }

    /// Parses a value, and adds the unset variables that it references to `unset`.
    fn value(&mut self, unset: &mut Vec<String>) -> Result<String, String> {
        match self.rest.as_bytes().first() {
            Some(quote @ (b'"' | b'\'')) => self.quoted(*quote as char, unset),
            _ => {
                let (value, rest) = self.rest.split_once('\n').unwrap_or((self.rest, ""));
                let value = value.split_once(" #").map_or(value, |(value, _)| value).trim_end();
                let expanded = self.expand(value, unset)?;
                self.rest = rest;
                self.line += 1;
                Ok(expanded)
            }
        }
    }

    fn quoted(&mut self, quote: char, unset: &mut Vec<String>) -> Result<String, String> {
        let mut value = String::new();
        let mut escaped = false;
        for (at, c) in self.rest.char_indices().skip(1) {
            self.line += usize::from(c == '\n');
            if c == quote && !escaped {
                self.rest = &self.rest[at + 1..];
                return if quote == '"' { self.expand(&unescape(&value), unset) } else { Ok(value) };
            }

            if c == '\\' && !escaped {
                escaped = true;
                continue;
            }

            if escaped && c != quote {
                value.push('\\');
            }

            escaped = false;
            value.push(c);
        }

        let line = self.rest.lines().next().unwrap_or_default();
        Err(format!("unterminated quoted value {line}"))
    }

    fn expand(&mut self, value: &str, unset: &mut Vec<String>) -> Result<String, String> {
        let lookup = |name: &str| (self.lookup)(name).or_else(|| self.into.get(name).cloned());
        template::substitute(value, &lookup, unset, &mut self.budget).map_err(|error| format!("{error}: {value:?}"))
    }
}

/// Resolves escapes such as `\n`, `\t`, `\"`, `\\`, `\$` and octal `\0…`. Other backslashes are kept.
fn unescape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        out.push_str(&rest[..at]);
        let after = &rest[at + 1..];
        let simple = match after.chars().next() {
            Some('a') => Some("\u{7}"),
            Some('b') => Some("\u{8}"),
            Some('f') => Some("\u{c}"),
            Some('n') => Some("\n"),
            Some('r') => Some("\r"),
            Some('t') => Some("\t"),
            Some('v') => Some("\u{b}"),
            Some('\\') => Some("\\"),
            Some('"') => Some("\""),
            Some('$') => Some("$$"),
            _ => None,
        };

        rest = match (simple, octal(after)) {
            (Some(simple), _) => {
                out.push_str(simple);
                &after[1..]
            }
            (None, Some((c, length))) => {
                out.push(c);
                &after[length..]
            }
            (None, None) => {
                out.push('\\');
                after
            }
        };
    }

    out.push_str(rest);
    out
}

/// Parses `0` followed by three octal digits. Returns the character and the number of bytes consumed.
fn octal(text: &str) -> Option<(char, usize)> {
    let digits = text.strip_prefix('0')?.get(..3)?;
    let code = u32::from_str_radix(digits, 8).ok()?;
    (code < 256).then(|| char::from_u32(code)).flatten().map(|c| (c, 4))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn env(name: &str) -> Option<String> {
        (name == "OUTER").then(|| "outer".to_owned())
    }

    #[test]
    fn only_comments_may_have_invalid_bytes() {
        let mut into = Variables::new();
        let mut read = |bytes| parse(bytes, ".env", &env, &mut into, &mut Vec::new()).map_err(|it| it.to_string());

        assert_eq!(read(b"# caf\xe9\nA=1 # caf\xe9\n"), Ok(()));
        for bytes in [b"B=caf\xe9\n".as_slice(), b"B='1\n# caf\xe9'", b"caf\xe9=1"] {
            assert!(read(bytes).unwrap_err().contains("invalid UTF-8"));
        }
        assert_eq!(into, Variables::from([("A".into(), "1".into())]));
    }

    fn read(text: &str) -> Result<Vec<(String, String)>, Error> {
        let mut into = Variables::new();
        parse(text.as_bytes(), ".env", &env, &mut into, &mut Vec::new())?;
        Ok(into.into_iter().collect())
    }

    #[test]
    fn parses_dotenv_syntax() {
        for (text, expected) in [
            ("A=b", "b"),
            ("A: b", "b"),
            ("export A=b", "b"),
            ("A = b # c", "b"),
            ("A=b#c", "b#c"),
            ("A='$OUTER \\n'", "$OUTER \\n"),
            ("A='it\\'s'", "it's"),
            ("A=\"x\\n\\\"$OUTER\\\" \\$y\\0101\"", "x\n\"outer\" $yA"),
            ("A=\"two\nlines\"", "two\nlines"),
            ("A=${B:-d}", "d"),
            ("\u{feff}A=b\r\n", "b"),
            ("A=", ""),
        ] {
            assert_eq!(read(text).unwrap(), [("A".to_owned(), expected.to_owned())], "{text:?}");
        }

        assert_eq!(read("A=1\nB=$A\nOUTER\nNONE\n# x\nC=$OUTER\n").unwrap().len(), 4);
        assert_eq!(read("OUTER").unwrap(), [("OUTER".to_owned(), "outer".to_owned())]);
    }

    #[test]
    fn errors_include_line_number() {
        for (text, line) in
            [("A=1\nB C=2\n", "line 2"), ("A=1\n\n!=2", "line 3"), ("A='x", "line 1"), ("A=${", "line 1")]
        {
            assert!(read(text).unwrap_err().to_string().contains(line), "{text:?}");
        }
    }

    #[test]
    fn unset_variable_in_value_produces_warning() {
        let text = "A=1\nPASSWORD=pa$word\nB='pa$word'\nC=pa$$word $A $OUTER ${D:-d}\nE=\"\n$x $y\"\n";
        let mut warnings = Vec::new();
        parse(text.as_bytes(), ".env", &env, &mut Variables::new(), &mut warnings).unwrap();
        let [password, other] = warnings.as_slice() else { panic!("{warnings:?}") };
        assert!(password.message.starts_with(".env: line 2: The \"word\" variable is not set"), "{password}");
        assert!(password.message.contains("a literal $ in PASSWORD"), "{password}");
        assert!(other.message.starts_with(".env: line 5: The \"x\" variable"), "{other}");
    }

    proptest! {
        #[test]
        fn arbitrary_input_never_panics(text in r#"[A-C=: \n"'$\\{}#0é\u{a0}]{0,40}"#) {
            let _ = read(&text);
        }
    }
}
