//! Escapes text for the terminal. All text on standard output and standard error must go through this module.
//!
//! Names, labels and error messages come from images, registries and workers, and a terminal executes the control
//! characters in them (CWE-150). [`SafeText`] escapes all text except the escape sequences that are written in Orca's
//! source. A few files bypass it to copy a container's own output or an archive; `tools/tidy/src/terminal.rs`
//! lists them.

use std::fmt::{self, Write as _};

/// Returns whether a terminal would act on `c`: C0 and C1 controls, DEL, the Unicode line and paragraph separators, and
/// bidirectional overrides, embeddings and isolates (CVE-2021-42574).
pub fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns whether `text` has a character for which [`is_control`] holds.
pub fn has_control(text: &str) -> bool {
    after_printable_ascii(text).contains(is_control)
}

/// Returns `text` without its leading printable ASCII. Comparing bytes is faster than decoding characters.
fn after_printable_ascii(text: &str) -> &str {
    &text[text.bytes().position(|byte| !matches!(byte, b' '..=b'~')).unwrap_or(text.len())..]
}

fn needs_escape(c: char) -> bool {
    is_control(c) && c != '\n' && c != '\t'
}

/// Returns whether `text` has no control characters other than newlines and tabs.
pub fn is_plain(text: &str) -> bool {
    !text.split('\n').any(|line| after_printable_ascii(line).contains(needs_escape))
}

/// Text that is safe to print to a terminal, because untrusted control characters have been escaped.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SafeText(String);

impl SafeText {
    /// Escapes `text` as [`push`](Self::push) does.
    pub fn new(text: &str) -> Self {
        let mut safe = Self(String::with_capacity(text.len()));
        safe.push(text);
        safe
    }

    /// Wraps text whose control characters all come from the renderer or from the user's own template.
    pub(super) fn trusted(text: String) -> Self {
        Self(text)
    }

    /// Returns the escaped text.
    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    /// Appends text. Newlines and tabs are kept, CRLF becomes a newline, and other control characters are escaped in
    /// the form `\u001b`. JSON and quoted YAML use the same escape, so such documents keep their meaning.
    pub fn push(&mut self, text: &str) -> &mut Self {
        if is_plain(text) {
            self.0.push_str(text);
            return self;
        }
        for c in text.replace("\r\n", "\n").chars() {
            // Writing to a string cannot fail.
            let _ = if needs_escape(c) { write!(self.0, "\\u{:04x}", u32::from(c)) } else { self.0.write_char(c) };
        }
        self
    }

    /// Appends `text` in the colour with this SGR code (console_codes(4)).
    pub fn coloured(&mut self, code: impl Into<u32>, text: &str) -> &mut Self {
        self.0.push_str(&format!("\x1b[{}m", code.into()));
        self.push(text).0.push_str("\x1b[0m");
        self
    }
}

impl fmt::Display for SafeText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_ordinary_text_is_kept() {
        let safe = |text| SafeText::new(text).to_string();
        assert_eq!(safe("a\x1b]0;t\x07\r\x08\x7f\0"), r"a\u001b]0;t\u0007\u000d\u0008\u007f\u0000");
        assert_eq!(safe("\u{9b}2J\u{202e}b\u{2066}\u{2028}"), r"\u009b2J\u202eb\u2066\u2028");
        assert_eq!(safe("a\r\nb\r\r\n"), "a\nb\\u000d\n");
        assert_eq!(safe("é\t✔ שלום 👩\u{200d}💻\n"), "é\t✔ שלום 👩\u{200d}💻\n");
    }

    #[test]
    fn only_trusted_escape_sequences_are_kept() {
        let mut text = SafeText::default();
        text.coloured(31_u8, "a\x1b[8m");
        assert_eq!(text.to_string(), "\x1b[31ma\\u001b[8m\x1b[0m");
    }

    proptest::proptest! {
        #[test]
        fn escaping_preserves_json_values(value in "[\\x00-\\xa0\\u{2020}-\\u{2070}]{0,40}") {
            let safe = SafeText::new(&serde_json::to_string(&value).unwrap()).to_string();
            assert!(is_plain(&safe));
            assert_eq!(serde_json::from_str::<String>(&safe).unwrap(), value);
        }
    }
}
