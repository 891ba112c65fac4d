//! The `orca logs` command.

use std::fs::File;
use std::io::Write;
use std::os::fd::AsFd;

use api::node::LogsRequest;
use clap::Args;

use crate::client::locate::{self, Located};
use crate::client::{Client, DaemonTarget};
use crate::commands::logs::LogsFlags;
use crate::commands::logs::tasks::{self, Source, TaskLogsFlags};
use crate::error::{Error, Result};

/// Arguments of `orca logs`.
#[derive(Debug, Args)]
pub struct LogsArgs {
    #[command(flatten)]
    flags: LogsFlags,
    /// Show extra details for each line: labels, environment variables and tag
    #[arg(long)]
    details: bool,
    /// Name or ID of a container, or the name of a service for all its replicas
    container: String,
}

/// Prints the logs of a container or a service, keeping stdout and stderr separate.
pub async fn logs(host: &DaemonTarget, args: LogsArgs) -> Result<()> {
    let request = LogsRequest { details: args.details, ..args.flags.request(String::new())? };
    match locate::container_or_service(&Client::connect(host).await?, &args.container).await? {
        Located::Container(client, container) => print(client, LogsRequest { container, ..request }).await,
        Located::Service(client, service) => {
            let flags = TaskLogsFlags::new(args.flags, args.details);
            tasks::print(client, &args.container, Source::Services(vec![*service]), flags.history(), flags).await
        }
    }
}

async fn print(mut client: Client, request: LogsRequest) -> Result<()> {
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
