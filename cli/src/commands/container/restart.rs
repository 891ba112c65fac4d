//! `orca container restart`.

use api::control::IntentAction;
use api::node::RestartContainerRequest;
use docker_api::convert::summary::is_up;

use super::batch::for_each_container;
use super::intent::{set_intent_and_wait, task_of};
use super::stop::{StopArgs, timeout_nanos};
use crate::client::DaemonTarget;
use crate::error::Result;

/// Runs `orca restart`.
pub async fn restart(host: &DaemonTarget, args: StopArgs) -> Result<()> {
    let timeout = timeout_nanos(args.timeout);
    let uses_defaults = timeout.is_none() && args.signal.is_none();
    for_each_container(host, &args.containers, "restart", 1, async |client, container| match task_of(&container) {
        // A task intent cannot carry a signal or a timeout. If either is given, restart a running container through the
        // node API and leave its intent unchanged.
        Some(task) if uses_defaults || !is_up(&container) => {
            set_intent_and_wait(client, task, IntentAction::Restart, &container).await
        }
        _ => {
            let signal = args.signal.clone();
            client.node.restart_container(RestartContainerRequest { container: container.id, timeout, signal }).await?;
            Ok(())
        }
    })
    .await
}
