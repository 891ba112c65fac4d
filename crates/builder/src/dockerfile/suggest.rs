//! Produces "did you mean" suggestions for misspelled words.

use model::spelling::edit_distance;

/// Returns the entry of `known` that is closest to `word`, if the edit distance is at most two.
pub(super) fn nearest<'a>(word: &str, known: &[&'a str]) -> Option<&'a str> {
    let word = word.to_ascii_lowercase();
    if word.len() > 32 {
        return None;
    }
    let distances = known.iter().map(|known| (edit_distance(&word, &known.to_ascii_lowercase()), *known));
    let (distance, best) = distances.min_by_key(|(distance, _)| *distance)?;
    (distance <= 2 && distance < best.len()).then_some(best)
}

/// Returns a "did you mean" suffix for an error message, or an empty string if nothing in `known` is close to `word`.
pub(super) fn hint(word: &str, known: &[&str]) -> String {
    nearest(word, known).map(|best| format!(" (did you mean {best}?)")).unwrap_or_default()
}
