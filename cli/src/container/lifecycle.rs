//! `orca start|stop|restart|kill|wait`.
//!
//! A service's container is controlled through its task, so that the managers record the desired state.

use std::time::Duration;

use api::control::{ControlTasksRequest, IntentAction};
use api::node::{
    AttachStart, Container, InspectContainerRequest, KillContainerRequest, RestartContainerRequest,
    StartContainerRequest, StopContainerRequest, WaitCondition, WaitContainerRequest,
};
use api::types::ContainerPhase;
use clap::Args;
use docker_api::convert::summary::is_up;
use futures::stream::{self, Stream, StreamExt};

use super::attach::{self, DetachKeysArgs};
use super::flags;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// A list of containers
#[derive(Debug, Args)]
pub struct ContainerNames {
    /// Container names or IDs
    #[arg(required = true)]
    containers: Vec<String>,
}

impl ContainerNames {
    pub fn names(&self) -> &[String] {
        &self.containers
    }
}

/// Arguments of `orca stop` and `orca restart`.
#[derive(Debug, Args)]
pub struct StopArgs {
    /// Seconds to wait before killing the container (-1 to wait indefinitely)
    #[arg(short, long, alias = "time", value_name = "SECONDS", allow_negative_numbers = true)]
    timeout: Option<i64>,
    /// Signal to send to the container
    #[arg(short, long)]
    signal: Option<String>,
    /// Container names or IDs
    #[arg(required = true)]
    containers: Vec<String>,
}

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

/// Arguments of `orca kill`.
#[derive(Debug, Args)]
pub struct KillArgs {
    /// Signal to send to the container
    #[arg(short, long, default_value = "SIGKILL")]
    signal: String,
    /// Container names or IDs
    #[arg(required = true)]
    containers: Vec<String>,
}

/// The maximum number of containers processed concurrently, as in Docker. Containers are started one at a time instead,
/// because each may depend on those named before it.
pub const MAX_CONCURRENT: usize = 50;

/// Runs `action` on each named container. Prints the name on success and the error on failure, in the order of `names`.
pub async fn for_each_container<F>(
    host: &DaemonTarget,
    names: &[String],
    verb: &str,
    concurrency: usize,
    action: F,
) -> Result<()>
where
    F: AsyncFn(&mut Client, Container) -> Result<()>,
{
    let client = Client::connect(host).await?;
    let (client, action) = (&client, &action);
    let results = stream::iter(names).map(|name| async move {
        let mut client = client.clone();
        let container = inspect(&mut client, name).await?;
        action(&mut client, container).await
    });
    report_results(verb, stream::iter(names).zip(results.buffered(concurrency))).await
}

/// Prints the container name for each success and an error message for each failure. Returns exit code 1 if any
/// operation failed.
pub async fn report_results<'a>(verb: &str, results: impl Stream<Item = (&'a String, Result<()>)>) -> Result<()> {
    let mut results = std::pin::pin!(results);
    let mut failures = 0;
    while let Some((name, result)) = results.next().await {
        match result {
            Ok(()) => drop(format::write(&format!("{name}\n"))),
            Err(error) => {
                failures += 1;
                eprintln!("orca: cannot {verb} {name}: {error}");
            }
        }
    }
    if failures == 0 { Ok(()) } else { Err(Error::Exit(1)) }
}

/// Inspects a container by name or ID, without computing its size.
pub async fn inspect(client: &mut Client, name: &str) -> Result<Container> {
    let request = InspectContainerRequest { container: name.into(), size: false };
    Ok(client.node.inspect_container(request).await?.into_inner())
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
        // A paused container goes to the node API, which reports that it is paused.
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
    attach::attach_to(&mut client, &container, start, &args.keys, true).await
}

/// Converts a `--timeout` value from seconds to nanoseconds.
fn timeout_nanos(seconds: Option<i64>) -> Option<u64> {
    seconds.map(|seconds| nanos(flags::grace_period(seconds)))
}

/// Runs `orca stop`.
pub async fn stop(host: &DaemonTarget, args: StopArgs) -> Result<()> {
    let timeout = timeout_nanos(args.timeout);
    let uses_defaults = timeout.is_none() && args.signal.is_none();
    for_each_container(host, &args.containers, "stop", MAX_CONCURRENT, async |client, container| {
        let stop = StopContainerRequest { container: container.id.clone(), timeout, signal: args.signal.clone() };
        match task_of(&container) {
            // An intent has no signal or timeout, so stop the container with those options first.
            Some(task) if !uses_defaults => {
                client.node.stop_container(stop).await?;
                set_intent(client, task, IntentAction::Stop).await
            }
            Some(task) => {
                set_intent(client, task, IntentAction::Stop).await?;
                client.node.stop_container(stop).await?;
                Ok(())
            }
            None => {
                client.node.stop_container(stop).await?;
                Ok(())
            }
        }
    })
    .await
}

/// Runs `orca restart`.
pub async fn restart(host: &DaemonTarget, args: StopArgs) -> Result<()> {
    let timeout = timeout_nanos(args.timeout);
    let uses_defaults = timeout.is_none() && args.signal.is_none();
    for_each_container(host, &args.containers, "restart", 1, async |client, container| match task_of(&container) {
        // An intent has no signal or timeout. If either is given, restart a running container directly and leave its
        // intent unchanged.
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

/// Runs `orca kill`.
pub async fn kill(host: &DaemonTarget, args: KillArgs) -> Result<()> {
    for_each_container(host, &args.containers, "kill", MAX_CONCURRENT, async |client, container| {
        let kill = KillContainerRequest { container: container.id, signal: args.signal.clone() };
        client.node.kill_container(kill).await?;
        Ok(())
    })
    .await
}

/// Runs `orca wait`. Prints the exit codes in the order in which the containers were named.
pub async fn wait(host: &DaemonTarget, args: ContainerNames) -> Result<()> {
    let client = Client::connect(host).await?;
    let waits: Vec<_> = args
        .containers
        .into_iter()
        .map(|container| {
            let mut node = client.node.clone();
            let wait = WaitContainerRequest { container, condition: WaitCondition::NotRunning.into() };
            // Wait concurrently: an auto-removed container could be deleted before its turn.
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
            Err(error) => return Err(Error::NotConverged(format!("failed to wait for the container: {error}"))),
        }
    }
    if failures == 0 { Ok(()) } else { Err(Error::Exit(1)) }
}

fn task_of(container: &Container) -> Option<String> {
    container.task.as_ref().map(|task| task.task.clone())
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

async fn set_intent(client: &mut Client, task: String, action: IntentAction) -> Result<()> {
    client.control.control_tasks(ControlTasksRequest { tasks: vec![task], action: action.into() }).await?;
    Ok(())
}

/// Returns the action that starts a container's task.
///
/// The managers may still consider a container running just after it has exited on its own. They would treat `Start` as
/// a no-op, but they handle a `Restart` that races with the exit.
fn start_action(container: &Container) -> IntentAction {
    let has_exited = phase(container) == ContainerPhase::Exited && !container.stopped_by_user;
    if has_exited { IntentAction::Restart } else { IntentAction::Start }
}

/// The maximum time to wait for a container to act on its task's intent. The daemon's own deadlines are shorter.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Sets the task's intent, then waits until its container has started again, even if it has since exited.
async fn set_intent_and_wait(
    client: &mut Client,
    task: String,
    action: IntentAction,
    container: &Container,
) -> Result<()> {
    let started_at = |container: &Container| container.status.as_ref().map_or(0, |status| status.started_at);
    let finished_at = |container: &Container| container.status.as_ref().map_or(0, |status| status.finished_at);
    let before = started_at(container);
    set_intent(client, task, action).await?;
    let deadline = tokio::time::Instant::now() + START_TIMEOUT;
    loop {
        let now = inspect(client, &container.id).await?;
        if ![0, before].contains(&started_at(&now)) {
            return Ok(());
        }
        // Ignore an error left by an earlier run. An error counts once a new task has adopted the container or another
        // run has failed.
        let is_new =
            now.task != container.task || now.error != container.error || finished_at(&now) != finished_at(container);
        if let Some(error) = now.error.filter(|error| is_new && !error.is_empty()) {
            return Err(Error::NotConverged(error));
        }
        if tokio::time::Instant::now() > deadline {
            let waited = START_TIMEOUT.as_secs();
            return Err(Error::NotConverged(format!(
                "the container did not start within {waited} s; see `orca inspect {}`",
                container.name
            )));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
