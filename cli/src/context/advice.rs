//! Makes a suggested command reach the daemon that the running command uses.

use std::sync::OnceLock;

use super::ConnectionOptions;

static FLAGS: OnceLock<Vec<String>> = OnceLock::new();

/// Records the flags that select the daemon. Only the first call takes effect.
pub fn remember(choice: &ConnectionOptions) {
    FLAGS.get_or_init(|| choice.flags());
}

/// Returns the arguments that a suggested command must repeat.
pub fn flags() -> &'static [String] {
    FLAGS.get().map_or(&[], Vec::as_slice)
}
