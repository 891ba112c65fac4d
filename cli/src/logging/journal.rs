//! The conventions for logging to the systemd journal through standard error.

use std::os::fd::AsFd;

use tracing::Level;

/// Returns whether standard error is connected to the journal.
pub fn is_stderr() -> bool {
    is_stream(std::io::stderr())
}

/// Returns whether `stream` is connected to the journal.
pub fn is_stream(stream: impl AsFd) -> bool {
    std::env::var("JOURNAL_STREAM").is_ok_and(|value| identifies(&value, stream))
}

/// Returns whether `value` is the `DEVICE:INODE` of `stream`. A process whose output is redirected still inherits the
/// variable (systemd.exec(5)).
fn identifies(value: &str, stream: impl AsFd) -> bool {
    rustix::fs::fstat(stream).is_ok_and(|status| value == format!("{}:{}", status.st_dev, status.st_ino))
}

/// Returns the prefix that gives a line the priority for `level` (sd-daemon(3)).
pub fn priority_prefix(level: Level) -> &'static str {
    match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    }
}

/// Gives each line of `message` the error priority. The journal stores every line as a separate entry.
pub fn as_error(message: &str) -> String {
    let prefix = priority_prefix(Level::ERROR);
    message.lines().map(|line| format!("{prefix}{line}")).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn redirected_stream_is_not_the_journal() {
        let journal = tempfile::tempfile().unwrap();
        let metadata = journal.metadata().unwrap();
        let value = format!("{}:{}", metadata.dev(), metadata.ino());

        assert!(identifies(&value, &journal));
        assert!(!identifies(&value, tempfile::tempfile().unwrap()));
    }
}
