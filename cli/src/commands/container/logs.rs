//! The `orca logs` command.

use std::fs::File;
use std::io::Write;
use std::os::fd::AsFd;

use api::node::LogsRequest;
use clap::Args;
use model::Timestamp;

use crate::client::{Client, DaemonTarget, locate};
use crate::clock;
use crate::error::{Error, Result};

/// Options that select log lines
#[derive(Debug, Clone, Args)]
pub struct LogsFlags {
    /// Follow log output
    #[arg(short, long)]
    pub follow: bool,
    /// Number of lines to show from the end of the logs, or all
    #[arg(short = 'n', long, default_value = "all", allow_negative_numbers = true)]
    pub tail: String,
    /// Show logs since a timestamp (e.g. 2013-01-02T13:23:37Z) or relative time (e.g. 42m)
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Show logs before a timestamp (e.g. 2013-01-02T13:23:37Z) or relative time (e.g. 42m)
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Show timestamps
    #[arg(short, long)]
    pub timestamps: bool,
}

/// Arguments of `orca logs`.
#[derive(Debug, Args)]
pub struct LogsArgs {
    #[command(flatten)]
    flags: LogsFlags,
    /// Show extra details for each line: labels, environment variables and tag
    #[arg(long)]
    details: bool,
    /// Container name or ID
    container: String,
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

/// Prints a container's logs, keeping stdout and stderr separate.
pub async fn logs(host: &DaemonTarget, args: LogsArgs) -> Result<()> {
    let request = LogsRequest { details: args.details, ..args.flags.request(String::new())? };
    let (mut client, container) = locate::find(&Client::connect(host).await?, &args.container).await?;
    let request = LogsRequest { container, ..request };
    let mut batches = client.node.logs_batched(request).await?.into_inner();

    // Write to the file descriptors directly. The data is already whole lines, so the line buffering of
    // `std::io::Stdout` would only add a needless scan for newlines.
    let mut stdout = file(std::io::stdout())?;
    let mut stderr = file(std::io::stderr())?;
    while let Some(batch) = batches.message().await? {
        for run in batch.runs {
            let output = if run.stderr { &mut stderr } else { &mut stdout };
            if output.write_all(&run.text).is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Duplicates a standard stream as an unbuffered `File`.
fn file(stream: impl AsFd) -> Result<File> {
    let owned = stream.as_fd().try_clone_to_owned();
    owned.map(File::from).map_err(|source| Error::Terminal { action: "write the container's output", source })
}
