//! Reduces the error of a backup or standby to a fixed sentence. Pure.
//!
//! These errors arrive from nodes as text, and may quote hooks and file names. Such a quote can at worst select the
//! wrong sentence. `tools/tidy/src/causes.rs` checks that each phrase still occurs in an error.

/// A class of errors.
#[derive(Debug, Clone, Copy)]
pub struct Cause {
    /// What a viewer reads. As an error, it has the same cause.
    pub text: &'static str,
    /// Whether it is likely to affect all volumes of a backup target.
    pub is_shared: bool,
    phrases: &'static [&'static str],
}

const fn own(text: &'static str, phrases: &'static [&'static str]) -> Cause {
    Cause { text, is_shared: false, phrases }
}

const fn shared(text: &'static str, phrases: &'static [&'static str]) -> Cause {
    Cause { text, is_shared: true, phrases }
}

/// The text for a node whose backups take all the space that a target allows it.
pub const NODE_LIMIT: &str = "the node has reached its size limit; remove backups, or raise the target's --node-limit";

/// The text for a bucket in which pruning frees nothing.
pub const OLD_VERSIONS: &str = "the bucket keeps old versions of deleted files, so pruning frees no space; it needs a \
                                lifecycle rule that expires noncurrent versions, and the keys must be able to read it";

const UNKNOWN: Cause = own("an error occurred that an admin can read in the dashboard or with `orca backup ls`", &[]);
const UNKNOWN_OF_STANDBY: Cause =
    own("an error occurred that an admin can read in the dashboard or with `orca why SERVICE`", &[]);

/// The first match counts. Hooks come first, because their output can contain any phrase.
const CAUSES: &[Cause] = &[
    own("no running container can run the backup hooks", &["can run the backup hooks"]),
    own("a backup hook failed or timed out", &["backup hook `"]),
    own("the dump or restore command failed or timed out", &["x-orca-backup command `"]),
    own("no running container can run the dump or restore command", &["can run the command `"]),
    own("the volume lacks its data until an admin or deployer restores its dump", &["until its dump is loaded"]),
    own("the copy was abandoned because the pause was too long; raise max_pause", &["needs a pause of more than"]),
    own("a container without a cgroup cannot be paused for the copy", &["writes to it has no cgroup"]),
    own("the new backup is incomplete; check the target's storage", &["is incomplete: ", "has not written"]),
    own("backups are damaged; check the target's storage", &["are damaged: "]),
    own("there are too many backups; remove some with `orca backup rm BACKUP`", &["a volume can have "]),
    own(OLD_VERSIONS, &["keeps old versions of deleted files"]),
    own(NODE_LIMIT, &["has reached its size limit"]),
    own("the volume is no longer available on its node", &["is no longer available on", "node's access to"]),
    shared("the target or a disk is full", &["target is full", "No space left", "uota exceeded"]),
    own("the disk of a node is too full for the copy", &["has no space", "No space left", "uota exceeded"]),
    shared("the password is wrong", &["wrong password"]),
    shared("the target rejects the access keys", &["secret key is wrong", "check that the keys may"]),
    shared("the clocks of the leader and the target differ", &["clocks of this node and the server"]),
    shared("the bucket, endpoint or region is wrong", &["bucket does not exist", "the region"]),
    shared(
        "the target is unreachable or missing",
        &["backup target", "cannot reach http", "failing or overloaded", "file system does not", " is missing; "],
    ),
    own("a node is unreachable", &["does not respond", "cannot reach", "cannot connect", "not connected", "is down"]),
    own("it took too long", &["took more than", "timed out"]),
];

/// Classifies the error of an operation on backups.
pub fn of_backup(error: &str) -> Cause {
    find(CAUSES.iter().copied(), error).unwrap_or(UNKNOWN)
}

/// Classifies the error of a transfer to a standby copy.
pub fn of_standby(error: &str) -> Cause {
    find(CAUSES.iter().copied().filter(|cause| !cause.is_shared), error).unwrap_or(UNKNOWN_OF_STANDBY)
}

fn find(mut causes: impl Iterator<Item = Cause>, error: &str) -> Option<Cause> {
    causes.find(|it| it.text == error || it.phrases.iter().any(|phrase| error.contains(phrase)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redaction_keeps_the_cause() {
        for cause in CAUSES.iter().chain([&UNKNOWN]) {
            assert_eq!(of_backup(cause.text).text, cause.text);
        }
    }

    #[test]
    fn unknown_error_names_a_command_that_shows_it() {
        assert!(of_backup("odd").text.ends_with("`orca backup ls`"));
        assert!(of_standby("odd").text.ends_with("`orca why SERVICE`"));
    }

    #[test]
    fn hook_cannot_blame_the_target() {
        let error = "the backup hook `before` in container 1 exited with status 1: wrong password hunter2";
        assert_eq!(of_backup(error).text, "a backup hook failed or timed out");
    }
}
