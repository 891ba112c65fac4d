//! Conversions for schedules and the runs of scheduled jobs.

use super::encoding::{Enum, List, Message, Nanos, Optional, OrDefault, Texts, Time, messages};
use crate::types;

messages! {
    Schedule as "schedule" {
        cron,
        timezone,
        overlap: Enum,
        deadline: Optional<Nanos>,
        timeout: Optional<Nanos>,
        history,
    }

    JobRuns as "runs" {
        revision,
        paused,
        handled: List<Message>,
        last_number,
        history: List<Message>,
        last_success: Time,
        missed: OrDefault,
        skipped: OrDefault,
    }

    Period as "period" { start: Time, end: Time }

    OccurrenceCount as "occurrences" { count, last: Time }

    JobRun as "run" { number, scheduled_at: Time, request, started_at: Time, finished_at: Time, status: OrDefault }

    RunStatus as "run" { state: Enum, exit_code, message & public_message: Texts }
}
