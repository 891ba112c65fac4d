//! Decides when the node walks a task's storage, and what it reports. Pure.

use model::{StorageCheck, TaskStatus, Timestamp};

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Returns whether a task needs a walk. `has_walked` says whether this daemon has answered the same question before.
pub fn needs_walk(reported: &TaskStatus, has_walked: bool) -> bool {
    match reported.storage {
        StorageCheck::Unanswered => true,
        StorageCheck::UnchangedSoFar => reported.state.is_terminal() || !has_walked,
        StorageCheck::Unchanged => !has_walked,
        StorageCheck::Changed => false,
    }
}

/// Returns the answer after a walk. `had_ended` says whether the task's reported state was terminal when it began.
pub fn answer(is_unchanged: bool, had_ended: bool) -> StorageCheck {
    match (is_unchanged, had_ended) {
        (false, _) => StorageCheck::Changed,
        (true, false) => StorageCheck::UnchangedSoFar,
        (true, true) => StorageCheck::Unchanged,
    }
}

/// Returns whether a file with this modification time may have changed at or after `since`. A time without
/// nanoseconds may come from a file system that stores only seconds.
pub fn is_modified(seconds: i64, nanos: i64, since: Timestamp) -> bool {
    let since_seconds = since.0.div_euclid(NANOS_PER_SECOND);
    let since_nanos = if nanos == 0 { 0 } else { since.0.rem_euclid(NANOS_PER_SECOND) };
    (seconds, nanos) >= (since_seconds, since_nanos)
}

#[cfg(test)]
mod tests {
    use model::TaskState::{Failed, Running};

    use super::*;

    #[test]
    fn task_is_walked_again_only_after_its_end_or_a_restart_of_the_daemon() {
        for (storage, state, has_walked, expected) in [
            (StorageCheck::Unanswered, Running, false, true),
            (StorageCheck::Unanswered, Failed, true, true),
            (answer(true, false), Running, true, false),
            (answer(true, false), Running, false, true),
            (answer(true, false), Failed, true, true),
            (answer(true, true), Failed, true, false),
            (answer(true, true), Failed, false, true),
            (answer(false, false), Failed, true, false),
            (answer(false, true), Failed, false, false),
        ] {
            let reported = TaskStatus { storage, state, ..TaskStatus::default() };
            assert_eq!(needs_walk(&reported, has_walked), expected, "{storage:?} {state:?} {has_walked}");
        }
    }

    #[test]
    fn time_without_nanoseconds_is_compared_in_seconds() {
        let since = Timestamp(10 * NANOS_PER_SECOND + 500);
        for (seconds, nanos, expected) in
            [(9, 900, false), (9, 0, false), (10, 499, false), (10, 500, true), (10, 0, true), (11, 1, true)]
        {
            assert_eq!(is_modified(seconds, nanos, since), expected, "{seconds} s and {nanos} ns");
        }
    }
}
