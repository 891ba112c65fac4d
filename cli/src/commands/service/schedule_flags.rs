//! The `--schedule` flags of `orca service create` and `orca service update`.

use std::time::Duration;

use model::{OverlapPolicy, Schedule, ServiceSpec};

use crate::error::{Error, Result};
use crate::opts::flags;

/// Flags that configure the schedule of a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub struct ScheduleFlags {
    /// Run the service as a job at these times, such as "0 3 * * *" or @daily
    #[arg(long, value_name = "CRON")]
    pub schedule: Option<String>,
    /// How late a scheduled run may start (0 for no limit)
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    schedule_deadline: Option<Duration>,
    /// Number of finished runs to keep (default 5)
    #[arg(long, value_name = "COUNT")]
    schedule_history: Option<u32>,
    /// What to do if the previous run is in progress: skip (default), queue or replace
    #[arg(long, value_name = "POLICY")]
    schedule_overlap: Option<OverlapPolicy>,
    /// Stop a run that takes longer than this (0 for no limit)
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    schedule_timeout: Option<Duration>,
    /// Time zone of the schedule, such as Europe/Berlin (default UTC)
    #[arg(long, value_name = "ZONE")]
    schedule_timezone: Option<String>,
}

impl ScheduleFlags {
    /// Applies the flags that were given.
    pub fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        if *self == Self::default() {
            return Ok(());
        }

        let Some(before) = spec.schedule.take().or_else(|| self.schedule.as_ref().map(Schedule::new)) else {
            let reason = "the service has no schedule; add one with --schedule".into();
            return Err(Error::Flag { flag: "--schedule-*", value: String::new(), reason });
        };
        spec.schedule = Some(Schedule {
            cron: self.schedule.clone().unwrap_or(before.cron),
            timezone: self.schedule_timezone.clone().unwrap_or(before.timezone),
            overlap: self.schedule_overlap.unwrap_or(before.overlap),
            deadline: self.schedule_deadline.or(before.deadline).filter(|limit| !limit.is_zero()),
            timeout: self.schedule_timeout.or(before.timeout).filter(|limit| !limit.is_zero()),
            history: self.schedule_history.unwrap_or(before.history),
        });
        Ok(())
    }
}
