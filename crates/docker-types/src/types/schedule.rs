//! The `Schedule` field of a service, an Orca extension. Times are in RFC 3339, or null if they do not apply.

use serde::Serialize;

/// The settings and the runs of a scheduled job; see [`model::Schedule`] and [`model::JobRuns`].
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct JobSchedule {
    pub cron: String,
    pub timezone: String,
    pub overlap: &'static str,
    /// In nanoseconds.
    pub deadline: Option<u64>,
    /// In nanoseconds.
    pub timeout: Option<u64>,
    pub history: u32,
    pub paused: bool,
    pub last_success: Option<String>,
    pub missed: u64,
    pub last_missed: Option<String>,
    pub skipped: u64,
    pub last_skipped: Option<String>,
    /// Newest first.
    pub runs: Vec<JobRun>,
}

/// One run of a scheduled job; see [`model::JobRun`].
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct JobRun {
    pub number: u64,
    pub scheduled_at: Option<String>,
    pub started_at: Option<String>,
    pub finished_at: Option<String>,
    pub state: &'static str,
    pub exit_code: Option<i32>,
    pub message: String,
}
