//! Measures how similar two words are, for "did you mean" suggestions.

/// The maximum number of characters to compare from each word. This limits the quadratic cost on untrusted input.
const MAX_CHARS: usize = 64;

/// Returns the Levenshtein distance between the first 64 characters of each string.
pub fn edit_distance(a: &str, b: &str) -> usize {
    let prefix = |text: &str| text.chars().take(MAX_CHARS).collect::<String>();
    strsim::levenshtein(&prefix(a), &prefix(b))
}
