//! Size limits and sanitization for strings and lists.

const TRUNCATED: &str = "...";

/// Returns whether a character can control a terminal or reorder the text around it (Unicode category Cc, and UAX #9
/// controls).
pub(super) fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns at most `max_bytes` of `text`, with `?` in place of each control character.
pub fn sanitize_line(text: &str, max_bytes: usize) -> String {
    sanitize(text, max_bytes, is_control)
}

/// Like [`sanitize_line`], but keeps newlines and tabs, which occur in errors that quote a command's output.
pub fn sanitize_multiline(text: &str, max_bytes: usize) -> String {
    sanitize(text, max_bytes, |character| is_control(character) && !matches!(character, '\n' | '\t'))
}

fn sanitize(text: &str, max_bytes: usize, is_forbidden: impl Fn(char) -> bool) -> String {
    let suffix = if text.len() > max_bytes { TRUNCATED } else { "" };
    let room = max_bytes.saturating_sub(suffix.len());
    let kept = text.char_indices().take_while(|(at, character)| at + character.len_utf8() <= room);
    kept.map(|(_, character)| if is_forbidden(character) { '?' } else { character }).chain(suffix.chars()).collect()
}

/// Yields items until their total size would exceed `max_bytes`. Each item counts 16 extra bytes, which limits the
/// number of empty items.
pub(super) fn take_bytes<T>(
    items: impl Iterator<Item = T>,
    max_bytes: usize,
    size: impl Fn(&T) -> usize,
) -> impl Iterator<Item = T> {
    const OVERHEAD: usize = 16;
    let mut used = 0;
    items.take_while(move |item| {
        used += size(item) + OVERHEAD;
        used <= max_bytes
    })
}
