//! File names in trees, which are escaped like the inside of a Go string. Pure.

use std::str::Chars;

/// Each letter that may follow a backslash, and the character that the two stand for.
const ESCAPES: [(char, char); 9] = [
    ('\\', '\\'),
    ('"', '"'),
    ('a', '\x07'),
    ('b', '\x08'),
    ('f', '\x0c'),
    ('n', '\n'),
    ('r', '\r'),
    ('t', '\t'),
    ('v', '\x0b'),
];

/// Escapes a name. Unlike Go's `strconv.Quote`, it keeps other unprintable characters, which restic reads too.
///
/// The ID of a tree depends on the result, so a change would make the next backup upload its trees again.
pub fn escape(name: &[u8]) -> String {
    let mut text = String::with_capacity(name.len());
    for chunk in name.utf8_chunks() {
        for character in chunk.valid().chars() {
            match ESCAPES.iter().find(|(_, plain)| *plain == character) {
                Some((letter, _)) => text.extend(['\\', *letter]),
                None => text.push(character),
            }
        }

        for byte in chunk.invalid() {
            text.push_str(&format!("\\x{byte:02x}"));
        }
    }
    text
}

/// Reverses [`escape`] and Go's `strconv.Quote`. Returns `None` for an invalid escape sequence.
pub fn unescape(text: &str) -> Option<Vec<u8>> {
    let mut name = Vec::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(mut character) = rest.next() {
        if character == '\\' {
            character = match rest.next()? {
                'x' => {
                    name.push(take_hex(&mut rest, 2)? as u8);
                    continue;
                }
                'u' => char::from_u32(take_hex(&mut rest, 4)?)?,
                'U' => char::from_u32(take_hex(&mut rest, 8)?)?,
                quote @ ('\'' | '`') => quote,
                letter => ESCAPES.iter().find(|(known, _)| *known == letter)?.1,
            };
        }
        name.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    }
    Some(name)
}

fn take_hex(rest: &mut Chars<'_>, digits: usize) -> Option<u32> {
    (0..digits).try_fold(0, |number, _| Some(number * 16 + rest.next()?.to_digit(16)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_is_kept() {
        let name = b"a \"\\\x07\x08\x0c\n\r\t\x0b'\x01\xc3\xa9\xff\xe2\x82";
        let text = concat!(r#"a \"\\\a\b\f\n\r\t\v'"#, "\x01\u{e9}", r"\xff\xe2\x82");

        assert_eq!(escape(name), text);
        assert_eq!(unescape(text).unwrap(), name);
    }

    #[test]
    fn sequences_of_go_are_read_and_invalid_ones_are_not() {
        assert_eq!(unescape(r"\x01\u00ad\U000e0001").unwrap(), "\x01\u{ad}\u{e0001}".as_bytes());

        for invalid in [r"a\", r"\q", r"\x1", r"\xzz", r"\ud800", r"\Uffffffff"] {
            assert_eq!(unescape(invalid), None, "{invalid}");
        }
    }
}
