//! Quotes words for a POSIX shell.

/// Quotes `word` so that a shell reads it as one literal word. A word without special characters stays as it is.
pub fn quote(word: &str) -> String {
    // Quoting can fail only on NUL.
    shlex::Quoter::new().allow_nul(true).quote(word).unwrap_or_default().into_owned()
}
