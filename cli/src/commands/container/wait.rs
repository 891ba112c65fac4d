//! `orca container wait`.

use api::node::{WaitCondition, WaitContainerRequest};

use super::batch::ContainerNames;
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
            let mut node = client.node.clone();
            let wait = WaitContainerRequest { container, condition: WaitCondition::NotRunning.into() };
            // Wait for all containers concurrently. Otherwise a `--rm` container could be deleted while the command is
            // still waiting for an earlier one.
            tokio::spawn(async move { node.wait_container(wait).await })
        })
        .collect();

    let mut failures = 0;
    for wait in waits {
        match wait.await {
            Ok(Ok(reply)) => {
                let _ = format::write(&format!("{}\n", reply.into_inner().exit_code));
            }
            Ok(Err(status)) => {
                failures += 1;
                eprintln!("orca: {}", Error::from(status));
            }
            Err(error) => return Err(Error::ContainerWait(error)),
        }
    }
    if failures == 0 { Ok(()) } else { Err(Error::Exit(1)) }
}
