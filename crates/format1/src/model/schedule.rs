//! The schedule of a job, and the times at which it occurs.

use std::time::Duration;

/// The maximum length of a cron expression or a time zone name, in bytes.
const MAX_TEXT: usize = 256;

/// When a job runs (`deploy.x-orca-schedule`).
#[derive(Clone, PartialEq, Eq)]
pub struct Schedule {
    /// Five cron fields, six with leading seconds, or a name such as `@daily`.
    pub cron: String,
    /// An IANA time zone name.
    pub timezone: String,
    pub overlap: OverlapPolicy,
    /// How long after its scheduled time a run may still start. `None` means no limit.
    pub deadline: Option<Duration>,
    /// How long a run may take before it is stopped. `None` means no limit.
    pub timeout: Option<Duration>,
    /// The number of finished runs to keep, with their containers and logs.
    pub history: u32,
}

/// What happens when a run is due while the previous run is still in progress.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum OverlapPolicy {
    /// Do not start the new run.
    #[default]
    Skip,
    /// Start the new run afterwards. At most one run waits.
    Queue,
    /// Stop the previous run, then start the new run.
    Replace,
}

impl OverlapPolicy {
    /// Returns the name that users write.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Skip => "skip",
            Self::Queue => "queue",
            Self::Replace => "replace",
        }
    }
}

/// An invalid setting of a [`Schedule`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct ScheduleError {
    /// The name of the field.
    pub key: &'static str,
    pub reason: String,
}

fn invalid(key: &'static str, reason: String) -> ScheduleError {
    ScheduleError { key, reason }
}

impl Schedule {
    /// The upper limit of [`history`](Self::history).
    pub const MAX_HISTORY: u32 = 100;

    /// Checks the sizes and ranges of the settings. All releases agree on the result.
    ///
    /// # Errors
    /// Returns the first setting that is out of range.
    pub fn check_limits(&self) -> Result<(), ScheduleError> {
        for (key, text) in [("cron", &self.cron), ("timezone", &self.timezone)] {
            if text.len() > MAX_TEXT || !text.bytes().all(|byte| byte.is_ascii_graphic() || b" \t".contains(&byte)) {
                return Err(invalid(key, format!("{key} must be one line of at most {MAX_TEXT} ASCII characters")));
            }
        }

        for (key, limit) in [("deadline", self.deadline), ("timeout", self.timeout)] {
            if limit.is_some_and(|limit| limit < Duration::from_secs(1)) {
                return Err(invalid(key, format!("the {key} must be at least 1s")));
            }
        }

        if !(1..=Self::MAX_HISTORY).contains(&self.history) {
            return Err(invalid("history", format!("the history must be from 1 to {} runs", Self::MAX_HISTORY)));
        }
        Ok(())
    }
}

impl std::fmt::Display for Schedule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({})", self.cron, self.timezone)
    }
}
