//! `orca exec`, and the exec logic shared with `orca compose exec`.

use api::node::{ExecInput, ExecStart, exec_input};
use clap::Args;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::attach::DetachKeysArgs;
use crate::client::{Client, DaemonTarget, locate};
use crate::error::{Error, Result};
use crate::opts::flags;
use crate::output::terminal;
use crate::stdio::{self, AttachEnd};

/// Arguments of `orca exec`.
#[derive(Debug, Args)]
pub struct ExecArgs {
    /// Start the command and return without waiting
    #[arg(short, long)]
    detach: bool,
    /// Keep standard input open and forward it to the command
    #[arg(short, long)]
    interactive: bool,
    /// Give the command a terminal
    #[arg(short, long)]
    tty: bool,
    #[command(flatten)]
    keys: DetachKeysArgs,
    #[command(flatten)]
    process: ProcessArgs,
    /// File of environment variables to set
    #[arg(long, value_name = "FILE")]
    env_file: Vec<std::path::PathBuf>,
    /// Name or ID of a container, or the name of a service for its first healthy replica
    container: String,
    /// Command and its arguments
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true, value_parser = flags::any_text())]
    command: Vec<String>,
}

/// The process options shared by `orca exec` and `orca compose exec`.
#[derive(Debug, Clone, Args)]
pub struct ProcessArgs {
    /// Set environment variables
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = flags::any_text())]
    pub env: Vec<String>,
    /// User name or UID, and optionally group name or GID
    #[arg(short, long, value_name = "USER[:GROUP]")]
    pub user: Option<String>,
    /// Directory in which the command starts
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Give the command all capabilities
    #[arg(long)]
    pub privileged: bool,
}

/// A process to run in a container.
#[derive(Debug)]
pub struct Exec {
    /// The container's name or ID.
    pub container: String,
    /// The command and its arguments.
    pub command: Vec<String>,
    /// The environment, user, working directory and privileges of the process.
    pub process: ProcessArgs,
    /// Whether to return without waiting for the process.
    pub detach: bool,
    /// Whether to forward standard input.
    pub stdin: bool,
    /// Whether to allocate a pseudo-TTY.
    pub tty: bool,
    /// The key sequence for detaching from the process.
    pub keys: DetachKeysArgs,
}

/// Runs `orca exec`.
pub async fn exec(host: &DaemonTarget, args: ExecArgs) -> Result<()> {
    if args.tty && args.interactive {
        terminal::require_tty()?;
    }

    let mut process = args.process;
    process.env.splice(0..0, flags::env_files(&args.env_file)?);
    let (mut client, container) = locate::container_or_replica(&Client::connect(host).await?, &args.container).await?;
    let exec = Exec {
        container,
        command: args.command,
        process,
        detach: args.detach,
        stdin: args.interactive,
        tty: args.tty,
        keys: args.keys,
    };
    run(&mut client, exec).await
}

/// Converts the reason why a process did not start. Where `run` exits with 125, Docker's `exec` exits with 126.
fn start_failed(status: tonic::Status) -> Error {
    match Error::from(status) {
        error @ Error::Daemon { code: Some(125), .. } => error.with_exit_code(126),
        error => error,
    }
}

/// Runs a process in a container and attaches to it, unless it is detached. The command exits with the process's exit
/// code.
pub async fn run(client: &mut Client, exec: Exec) -> Result<()> {
    let mut entries = flags::env_entries(&[], &exec.process.env, flags::variable);
    // As in Docker, a bare name does not cancel a value that precedes it.
    entries.sort_by_key(|entry| entry.contains('='));
    let (env, unset_env) = docker_types::parse::environment(&entries)?;

    let detach = Some(stdio::detach_keys(exec.keys.detach_keys.as_deref())?);
    let offer = if exec.tty || exec.detach { None } else { client.exec_pipes().await };
    let start = ExecStart {
        container: exec.container,
        args: exec.command,
        env,
        unset_env,
        user: exec.process.user,
        working_dir: exec.process.workdir,
        tty: exec.tty,
        stdin: exec.stdin,
        privileged: exec.process.privileged,
        detach: exec.detach,
        size: if exec.tty { terminal::size() } else { None },
        id: String::new(),
        kill_on_disconnect: false,
        pipes_ticket: offer.as_ref().map(|offer| offer.ticket.to_vec()).unwrap_or_default(),
    };

    let (inputs, requests) = mpsc::channel::<ExecInput>(8);
    // The channel is empty, so this cannot fail.
    let _ = inputs.try_send(ExecInput { input: Some(exec_input::Input::Start(start)) });
    let outputs = client.node.exec(ReceiverStream::new(requests)).await.map_err(start_failed)?.into_inner();
    if exec.detach {
        return Ok(());
    }

    let pipes = match offer {
        Some(offer) => offer.into_streams().await,
        None => None,
    };
    let options = stdio::AttachOptions {
        stdin: exec.stdin,
        tty: exec.tty,
        signals: !exec.tty,
        detach,
        ..stdio::AttachOptions::default()
    };

    match stdio::attach(async { Ok(outputs) }, inputs, pipes, options).await? {
        AttachEnd::Exited(0) => Ok(()),
        AttachEnd::Detached => Err(Error::Detached),
        AttachEnd::Exited(code) => Err(Error::Exit(u8::try_from(code).unwrap_or(255))),
        AttachEnd::OutputEnded => Err(Error::Protocol("the exec stream ended without an exit code".into())),
    }
}
