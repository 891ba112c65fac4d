//! Decides which occurrence of a schedule is due.

use std::time::Duration;

use model::{JobRuns, OccurrenceCount, Timestamp, Timetable};

use super::MAX_CLOCK_SKEW;
use crate::state::ScheduleStep;

/// The maximum number of missed occurrences that are counted for one outage, which bounds the work after a clock jump.
const MAX_COUNTED: usize = 1000;
/// An occurrence that is older than this is being caught up.
const MAX_NORMAL_DELAY: Duration = Duration::from_secs(5);

/// Returns the step that handles the occurrences up to `now`, or `None` if there are none.
///
/// The search starts at the last handled period before `now`. Periods in the future, which a wrong clock leaves behind,
/// therefore do not block the schedule. Of several occurrences, only the newest is due.
pub fn next_step(
    timetable: &Timetable,
    deadline: Option<Duration>,
    runs: &JobRuns,
    now: Timestamp,
) -> Option<ScheduleStep> {
    let without_run = |missed| ScheduleStep { to: now, is_due: false, missed };
    let Some(period) = runs.handled.iter().rfind(|period| period.start <= now) else {
        return Some(without_run(OccurrenceCount::default()));
    };
    let all = std::iter::successors(timetable.after(period.end), |at| timetable.after(*at));
    let passed: Vec<Timestamp> = all.take_while(|at| *at <= now).take(MAX_COUNTED + 1).collect();
    let counted = *passed.last()?;
    let count = passed.len() as u64;
    let newest = timetable.at_or_before(now).map_or(counted, |at| at.max(counted));

    // A previous leader whose clock was slightly ahead has already passed over these occurrences.
    let is_behind = runs.handled.iter().any(|period| period.start > now && period.start.since(now) <= MAX_CLOCK_SKEW);
    if is_behind && now.since(newest) > MAX_NORMAL_DELAY {
        return None;
    }
    if deadline.is_some_and(|deadline| now.since(newest) > deadline) {
        return Some(without_run(OccurrenceCount { count: count.min(MAX_COUNTED as u64), last: newest }));
    }

    let last = timetable.at_or_before(Timestamp(newest.0 - 1)).filter(|_| count > 1).unwrap_or_default();
    Some(ScheduleStep { to: newest, is_due: true, missed: OccurrenceCount { count: count - 1, last } })
}
