//! Quotes and unquotes Go string literals.

use std::fmt::Write as _;
use std::str::Chars;

/// Quotes a string like Go's `%q`.
pub fn quote(text: &str) -> String {
    let mut quoted = String::from("\"");
    text.chars().for_each(|c| push_escaped(&mut quoted, c, '"'));
    quoted.push('"');
    quoted
}

/// Quotes a character like Go's `%q` for a rune.
pub fn quote_char(c: char) -> String {
    let mut quoted = String::from("'");
    push_escaped(&mut quoted, c, '\'');
    quoted.push('\'');
    quoted
}

fn push_escaped(quoted: &mut String, c: char, delimiter: char) {
    let _ = match c {
        '\\' => write!(quoted, "\\\\"),
        c if c == delimiter => write!(quoted, "\\{c}"),
        '\n' => write!(quoted, "\\n"),
        '\t' => write!(quoted, "\\t"),
        '\r' => write!(quoted, "\\r"),
        '\u{7}' => write!(quoted, "\\a"),
        '\u{8}' => write!(quoted, "\\b"),
        '\u{c}' => write!(quoted, "\\f"),
        '\u{b}' => write!(quoted, "\\v"),
        c if (c as u32) < 0x20 || c as u32 == 0x7f => write!(quoted, "\\x{:02x}", c as u32),
        c if c.is_control() => write!(quoted, "\\u{:04x}", c as u32),
        c => write!(quoted, "{c}"),
    };
}

/// Removes the quotes from a literal and resolves Go's escapes. Returns `None` if an escape is malformed.
pub fn unquote(text: &str) -> Option<String> {
    let inner = text.get(1..text.len().checked_sub(1)?)?;
    if text.starts_with('`') {
        return Some(inner.replace('\r', ""));
    }

    let mut bytes = Vec::new();
    let mut chars = inner.chars();
    while let Some(c) = chars.next() {
        if c == '\\' {
            parse_escape(&mut chars, &mut bytes)?;
        } else {
            bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// Parses the escape sequence after a backslash and appends its bytes.
fn parse_escape(chars: &mut Chars<'_>, bytes: &mut Vec<u8>) -> Option<()> {
    let code = match chars.next()? {
        'n' => 0x0a,
        't' => 0x09,
        'r' => 0x0d,
        'a' => 0x07,
        'b' => 0x08,
        'f' => 0x0c,
        'v' => 0x0b,
        c @ ('\\' | '\'' | '"') => c as u32,
        'x' => return push_byte(digits(chars, "", 2, 16)?, bytes),
        c @ '0'..='7' => return push_byte(digits(chars, c.encode_utf8(&mut [0; 4]), 2, 8)?, bytes),
        'u' => digits(chars, "", 4, 16)?,
        'U' => digits(chars, "", 8, 16)?,
        _ => return None,
    };

    bytes.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes());
    Some(())
}

fn push_byte(code: u32, bytes: &mut Vec<u8>) -> Option<()> {
    bytes.push(u8::try_from(code).ok()?);
    Some(())
}

fn digits(chars: &mut Chars<'_>, first: &str, count: usize, radix: u32) -> Option<u32> {
    let rest: String = chars.by_ref().take(count).collect();
    if rest.chars().count() < count {
        return None;
    }
    u32::from_str_radix(&format!("{first}{rest}"), radix).ok()
}
