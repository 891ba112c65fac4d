//! `orca container start`.

use api::node::AttachStart;
use clap::Args;
use client::containers::lifecycle;
use docker_types::convert::summary::is_up;

use super::attach::{self, DetachKeysArgs};
use super::batch::{for_each_container, inspect};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};

/// Arguments of `orca start`.
#[derive(Debug, Args)]
pub struct StartArgs {
    /// Show the container's output, and pass signals on to it
    #[arg(short, long)]
    attach: bool,
    /// Pass standard input to the container
    #[arg(short, long)]
    interactive: bool,
    #[command(flatten)]
    keys: DetachKeysArgs,
    /// Container names or IDs
    #[arg(required = true)]
    containers: Vec<String>,
}

/// Runs `orca start`.
pub async fn start(host: &DaemonTarget, args: StartArgs) -> Result<()> {
    if args.attach || args.interactive {
        return start_attached(host, &args).await;
    }
    for_each_container(host, &args.containers, "start", 1, async |client, container| {
        lifecycle::start(client, &container).await?;
        Ok(())
    })
    .await
}

/// Starts one container and stays attached until it exits.
async fn start_attached(host: &DaemonTarget, args: &StartArgs) -> Result<()> {
    let [name] = &args.containers[..] else {
        return Err(Error::Unsupported {
            what: "attaching to multiple containers".into(),
            instead: "start them without --attach and --interactive, then run `orca attach CONTAINER`".into(),
        });
    };

    let mut client = Client::connect(host).await?;
    let container = inspect(&mut client, name).await?;
    let start = AttachStart {
        container: container.id.clone(),
        stdin: args.interactive,
        start_container: !is_up(&container),
        ..AttachStart::default()
    };

    match attach::attach_to(&mut client, &container, start, &args.keys, true).await {
        // Unlike `run`, `start` exits with 1 whatever keeps the container from starting.
        Err(error @ (Error::Daemon { .. } | Error::StreamLost(_))) => Err(error.with_exit_code(1)),
        Err(Error::Detached) => Ok(()),
        other => other,
    }
}
