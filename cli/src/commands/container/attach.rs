//! `orca attach`, and the attach logic shared with `run` and `start`.

use api::node::{AttachInput, AttachStart, Container, WaitCondition, WaitContainerRequest, attach_input};
use api::types::ContainerPhase;
use clap::Args;
use docker_types::convert::summary::is_up;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::batch::inspect;
use super::reconnect;
use crate::client::{Client, DaemonTarget, locate};
use crate::error::{Error, Result};
use crate::output::terminal;
use crate::stdio::{self, AttachEnd};

/// Arguments of `orca attach`.
#[derive(Debug, Args)]
pub struct AttachArgs {
    #[command(flatten)]
    keys: DetachKeysArgs,
    /// Do not attach standard input
    #[arg(long)]
    no_stdin: bool,
    #[command(flatten)]
    proxy: SigProxyArgs,
    /// Container name or ID
    container: String,
}

/// The `--detach-keys` flag.
#[derive(Debug, Clone, Args)]
pub struct DetachKeysArgs {
    /// Keys that detach from the container (default: detachKeys in ~/.docker/config.json, or ctrl-p,ctrl-q)
    #[arg(long, value_name = "KEYS")]
    pub detach_keys: Option<String>,
}

/// The `--sig-proxy` flag.
#[derive(Debug, Clone, Args)]
pub struct SigProxyArgs {
    /// Forward the signals that this command receives to the container
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub sig_proxy: bool,
}

/// Attaches the terminal to a running container. The command exits with the container's exit code.
pub async fn attach(host: &DaemonTarget, args: AttachArgs) -> Result<()> {
    let (mut client, container) = locate::find(&Client::connect(host).await?, &args.container).await?;
    let container = inspect(&mut client, &container).await?;
    let start = AttachStart { container: container.id.clone(), stdin: !args.no_stdin, ..AttachStart::default() };
    attach_to(&mut client, &container, start, &args.keys, args.proxy.sig_proxy).await
}

/// Attaches the terminal to a container. Standard input is forwarded only if the container has it open. Returns
/// [`Error::Detached`] if the user detaches.
pub async fn attach_to(
    client: &mut Client,
    container: &Container,
    start: AttachStart,
    keys: &DetachKeysArgs,
    signals: bool,
) -> Result<()> {
    let spec = container.spec.clone().unwrap_or_default();
    let stdin = start.stdin && spec.open_stdin;
    if !start.start_container {
        check_attachable(container)?;
    }
    if spec.tty && stdin {
        terminal::require_tty()?;
    }
    let detach = Some(stdio::detach_keys(keys.detach_keys.as_deref())?);
    // As in Docker, do not forward signals to a container with a TTY. Killing the `attach` client must not stop such a
    // container.
    let signals = signals && !spec.tty;
    let options = stdio::AttachOptions { stdin, tty: spec.tty, signals, detach, ..stdio::AttachOptions::default() };
    let size = if spec.tty { terminal::size() } else { None };

    // The managers start a task's container, which they must not do before the client is attached.
    let starts_task = start.start_container && container.task.is_some();
    let start_container = start.start_container && !starts_task;
    let start = AttachStart { stdin, size, start_container, wait_for_start: starts_task, ..start };
    match attach_and_start(client, start, options, starts_task.then_some(container)).await? {
        None => Err(Error::Detached),
        code => exit_result(code),
    }
}

fn check_attachable(container: &Container) -> Result<()> {
    let name = &container.name;
    match container.status.as_ref().map(api::types::ContainerStatus::phase) {
        Some(ContainerPhase::Running) => Ok(()),
        Some(ContainerPhase::Paused) => {
            Err(Error::Precondition(format!("cannot attach to {name}: it is paused; unpause it first")))
        }
        Some(ContainerPhase::Restarting) => {
            Err(Error::Precondition(format!("cannot attach to {name}: it is restarting; wait until it is running")))
        }
        _ => Err(Error::Precondition(format!("cannot attach to {name}: it is not running; start it first"))),
    }
}

/// Converts a container's exit code into the command's result. `None` means that the user detached, which is a success
/// for `run`.
pub fn exit_result(code: Option<i32>) -> Result<()> {
    match code {
        None | Some(0) => Ok(()),
        Some(code) => Err(Error::Exit(u8::try_from(code).unwrap_or(255))),
    }
}

/// Connects the terminal to a container's streams until the container exits or the user detaches. Returns the exit
/// code, or `None` after detaching.
pub async fn attach_streams(
    client: &mut Client,
    start: AttachStart,
    options: stdio::AttachOptions,
) -> Result<Option<i32>> {
    attach_and_start(client, start, options, None).await
}

/// Like [`attach_streams`], and has the managers start `task_container` once the client is attached.
async fn attach_and_start(
    client: &mut Client,
    start: AttachStart,
    options: stdio::AttachOptions,
    task_container: Option<&Container>,
) -> Result<Option<i32>> {
    let id = start.container.clone();
    let mut end = attach_once(client, start, options.clone(), task_container).await;

    while matches!(end, Err(Error::StreamLost(_))) && stdio::can_resume(&options) {
        tokio::select! {
            // Catch the signals before the wait is announced.
            biased;
            Some(signal) = reconnect::interrupted(), if options.signals => {
                return Err(reconnect::signal_directly(&id, signal).await);
            }
            returned = reconnect::wait_for_daemon(client, &id) => returned?,
        }
        end = Box::pin(attach_again(client, &id, options.clone())).await;
    }
    end
}

/// Resumes a session after the daemon has returned. The container may have exited in the meantime.
async fn attach_again(client: &mut Client, id: &str, options: stdio::AttachOptions) -> Result<Option<i32>> {
    let start = AttachStart { container: id.into(), ..AttachStart::default() };
    let end = attach_once(client, start, stdio::AttachOptions { stdin: false, ..options }, None).await;

    if matches!(end, Err(Error::Daemon { .. })) && !is_up(&inspect(client, id).await?) {
        return reconnect::wait_for_exit(client, id).await.map(Some);
    }
    end
}

/// Runs one session, which ends with the connection at the latest.
async fn attach_once(
    client: &mut Client,
    start: AttachStart,
    options: stdio::AttachOptions,
    task_container: Option<&Container>,
) -> Result<Option<i32>> {
    let (inputs, requests) = mpsc::channel::<AttachInput>(8);
    let id = start.container.clone();
    // The channel is empty, so this cannot fail.
    let _ = inputs.try_send(AttachInput { input: Some(attach_input::Input::Start(start)) });

    // Start waiting before the container starts, so that the exit code of an auto-removed container is not missed.
    let mut waiter = client.node.clone();
    let wait = WaitContainerRequest { container: id, condition: WaitCondition::NextExit.into() };
    let exit = tokio::spawn(async move { waiter.wait_container(wait).await });
    let connect = async {
        let output = client.node.attach(ReceiverStream::new(requests)).await?.into_inner();
        if let Some(container) = task_container {
            client::containers::lifecycle::start(client, container).await?;
        }
        Ok(output)
    };

    match stdio::attach(connect, inputs, None, options).await? {
        AttachEnd::Exited(code) => Ok(Some(code)),
        AttachEnd::Detached => Ok(None),
        AttachEnd::OutputEnded => match exit.await {
            Ok(reply) => Ok(Some(reply?.into_inner().exit_code)),
            Err(error) => Err(Error::ContainerWait(error)),
        },
    }
}
