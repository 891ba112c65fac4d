//! What the commands that print logs share.

pub mod tasks;

use api::node::LogsRequest;
use clap::Args;
use model::Timestamp;

use crate::clock;
use crate::error::Result;

/// Options that select log lines
#[derive(Debug, Clone, Args)]
pub struct LogsFlags {
    /// Keep printing new lines
    #[arg(short, long)]
    pub follow: bool,
    /// Start with this many of the last lines, or all
    #[arg(short = 'n', long, default_value = "all", allow_negative_numbers = true)]
    pub tail: String,
    /// Show only lines after this time, such as 2026-01-02T15:04:05Z or 10m (ago)
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Show only lines before this time, such as 2026-01-02T15:04:05Z or 10m (ago)
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Show timestamps
    #[arg(short, long)]
    pub timestamps: bool,
}

impl LogsFlags {
    /// Builds the logs request for a container from these flags.
    pub fn request(&self, container: String) -> Result<LogsRequest> {
        let now = clock::now();

        // As in Docker, anything but a number of lines means all lines.
        let tail = self.tail.parse().ok();
        Ok(LogsRequest {
            container,
            follow: self.follow,
            tail,
            since: clock::parse_flag("--since", self.since.as_deref(), now)?,
            // As in Docker, `--until 0` sets no limit.
            until: clock::parse_flag("--until", self.until.as_deref(), now)?.filter(|until| *until != 0),
            stdout: true,
            stderr: true,
            timestamps: self.timestamps,
            details: false,
            until_exit: false,
            small_batches: false,
            removed: None,
        })
    }
}

/// Sleeps until the `--until` time, given in nanoseconds since the Unix epoch. Never completes if `until` is `None`.
pub async fn wait_until(until: Option<i64>) {
    match until {
        Some(until) => tokio::time::sleep(Timestamp(until).since(clock::now())).await,
        None => std::future::pending().await,
    }
}
