//! Runs a hook in a shell so that no failure goes unnoticed. Pure.
//!
//! A shell reports only the status of its last command, which is that of `gzip` in `pg_dumpall | gzip`.

use std::fmt;

/// Replaces the shell with one that has `pipefail`, if there is one. `$1` is the flags, and `$2` the command. The
/// `/bin/sh` of Debian 12 lacks the option.
const WITH_PIPEFAIL: &str = concat!(
    r#"for shell in /bin/sh bash; do "#,
    r#""$shell" -o pipefail -c : 2>/dev/null && exec "$shell" -o pipefail "$1" "$2"; "#,
    "done",
);
const REFUSE: &str = "echo 'no shell of the container has pipefail, so a failure before a | would go unnoticed; write \
                      the command without |, or install bash' >&2; exit 1";
const RUN_ANYWAY: &str = r#"exec /bin/sh "$1" "$2""#;

/// When a hook runs.
#[derive(Debug, Clone, Copy)]
pub(super) enum Phase {
    /// It ends at its first failure.
    Before,
    /// It runs to its end in any shell, because it may have to end a maintenance mode.
    After,
}

impl Phase {
    /// Returns the arguments that run `command`.
    pub fn arguments(self, command: &str) -> Vec<String> {
        let (flags, otherwise) = match self {
            Self::Before => ("-ec", REFUSE),
            Self::After => ("-c", RUN_ANYWAY),
        };
        if !command.replace("||", "").contains('|') {
            return ["/bin/sh", flags, command].map(String::from).into();
        }

        let script = format!("{WITH_PIPEFAIL}; {otherwise}");
        ["/bin/sh", "-c", &script, "sh", flags, command].map(String::from).into()
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Before => "before",
            Self::After => "after",
        })
    }
}
