//! `orca container start`.

use api::control::IntentAction;
use api::node::{AttachStart, Container, StartContainerRequest};
use api::types::ContainerPhase;
use clap::Args;
use docker_api::convert::summary::is_up;

use super::attach::{self, DetachKeysArgs};
use super::batch::{for_each_container, inspect};
use super::intent::{set_intent_and_wait, task_of};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};

/// Arguments of `orca start`.
#[derive(Debug, Args)]
pub struct StartArgs {
    /// Attach STDOUT/STDERR and forward signals
    #[arg(short, long)]
    attach: bool,
    /// Attach container's STDIN
    #[arg(short, long)]
    interactive: bool,
    #[command(flatten)]
    keys: DetachKeysArgs,
    /// Container names or IDs
    #[arg(required = true)]
    containers: Vec<String>,
}

fn phase(container: &Container) -> ContainerPhase {
    container.status.as_ref().map_or(ContainerPhase::Created, |status| status.phase())
}

/// Runs `orca start`.
pub async fn start(host: &DaemonTarget, args: StartArgs) -> Result<()> {
    if args.attach || args.interactive {
        return start_attached(host, &args).await;
    }
    for_each_container(host, &args.containers, "start", 1, async |client, container| {
        if is_up(&container) && phase(&container) != ContainerPhase::Paused {
            return Ok(());
        }
        // Send the request for a paused container to the node API, which returns the error that the container is
        // paused.
        match task_of(&container).filter(|_| !is_up(&container)) {
            Some(task) => set_intent_and_wait(client, task, start_action(&container), &container).await,
            None => {
                client.node.start_container(StartContainerRequest { container: container.id }).await?;
                Ok(())
            }
        }
    })
    .await
}

/// Starts one container and stays attached until it exits.
async fn start_attached(host: &DaemonTarget, args: &StartArgs) -> Result<()> {
    let [name] = &args.containers[..] else {
        return Err(Error::Unsupported {
            what: "attaching to multiple containers".into(),
            instead: "start them without --attach and --interactive, then `orca attach` to one".into(),
        });
    };
    let mut client = Client::connect(host).await?;
    let container = inspect(&mut client, name).await?;
    let mut start = AttachStart { container: container.id.clone(), stdin: args.interactive, ..AttachStart::default() };
    match task_of(&container) {
        Some(task) if !is_up(&container) => {
            set_intent_and_wait(&mut client, task, start_action(&container), &container).await?
        }
        Some(_) => {}
        None => start.start_container = !is_up(&container),
    }
    let container = inspect(&mut client, name).await?;
    match attach::attach_to(&mut client, &container, start, &args.keys, true).await {
        // Unlike `run`, `start` exits with 1 whatever keeps the container from starting.
        Err(error @ Error::Daemon { .. }) => Err(error.with_exit_code(1)),
        Err(Error::Detached) => Ok(()),
        other => other,
    }
}

/// Returns the action that starts a container's task: `Restart` if the container exited on its own, and `Start`
/// otherwise.
///
/// Just after such an exit, the managers may still consider the container running and would ignore `Start`. `Restart`
/// works whether or not they have seen the exit.
fn start_action(container: &Container) -> IntentAction {
    let has_exited = phase(container) == ContainerPhase::Exited && !container.stopped_by_user;
    if has_exited { IntentAction::Restart } else { IntentAction::Start }
}
