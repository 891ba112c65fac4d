//! `orca container wait`.

use super::batch::ContainerNames;
use super::reconnect;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// Runs `orca wait`. Prints the exit codes in the order in which the containers were named.
pub async fn wait(host: &DaemonTarget, args: ContainerNames) -> Result<()> {
    let client = Client::connect(host).await?;
    let waits: Vec<_> = args
        .containers
        .into_iter()
        .map(|container| {
            let client = client.clone();
            // Wait for all containers concurrently. Otherwise a `--rm` container could be deleted while the command is
            // still waiting for an earlier one.
            tokio::spawn(async move { reconnect::wait_for_exit(&client, &container).await })
        })
        .collect();

    let mut failures = 0;
    for wait in waits {
        match wait.await {
            Ok(Ok(code)) => {
                let _ = format::write(&format!("{code}\n"));
            }
            Ok(Err(error)) => {
                failures += 1;
                eprintln!("orca: {error}");
            }
            Err(error) => return Err(Error::ContainerWait(error)),
        }
    }
    if failures == 0 { Ok(()) } else { Err(Error::Exit(1)) }
}
