//! `orca service run SERVICE COMMAND`: runs a one-off task, and attaches to it.

use std::time::Duration;

use api::node::{AttachInput, AttachStart, attach_input};
use model::one_off::{OneOff, VolumeAccess};
use model::{Constraint, Service, Task, TaskState};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::client::{Client, locate};
use crate::commands::container::attach::exit_result;
use crate::error::{Error, Result};
use crate::opts::flags;
use crate::output::table::printable;
use crate::output::{format, reporter, terminal};
use crate::stdio::{self, AttachEnd, AttachOptions};

/// How long a step may take before it is reported.
const QUIET_PERIOD: Duration = Duration::from_secs(2);
/// How long to try to remove the job. The managers remove it later in any case.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(15);

/// The command of a one-off task, and its options.
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("program").multiple(true).args(["command", "entrypoint"])))]
pub struct OneOffArgs {
    /// Keep standard input open and forward it to the command
    #[arg(short, long, requires = "program")]
    interactive: bool,
    /// Give the command a terminal
    #[arg(short, long, requires = "program")]
    tty: bool,
    /// Set environment variables
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = flags::any_text(), requires = "program")]
    env: Vec<String>,
    /// User name or UID, and optionally group name or GID
    #[arg(short, long, value_name = "USER[:GROUP]", requires = "program")]
    user: Option<String>,
    /// Directory in which the command starts
    #[arg(short, long, value_name = "DIR", requires = "program")]
    workdir: Option<String>,
    /// Override the entrypoint, or clear it with an empty value
    #[arg(long, value_name = "PROGRAM")]
    entrypoint: Option<String>,
    /// Access to the service's volumes and bind mounts, which are read-only without this flag
    #[arg(long, value_name = "ACCESS", value_parser = ["rw", "ro"], requires = "program")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "rw")]
    volumes: Option<String>,
    /// Add a placement constraint, such as node.hostname==host2
    #[arg(long, requires = "program")]
    constraint: Vec<Constraint>,
    /// Command to run in a one-off task, and its arguments
    #[arg(trailing_var_arg = true, value_parser = flags::any_text())]
    command: Vec<String>,
}

impl OneOffArgs {
    /// Returns whether the user has asked for a one-off task.
    pub fn has_program(&self) -> bool {
        !self.command.is_empty() || self.entrypoint.is_some()
    }

    fn into_one_off(self, is_attached: bool) -> Result<OneOff> {
        Ok(OneOff {
            command: self.command,
            entrypoint: self.entrypoint.map(|program| if program.is_empty() { Vec::new() } else { vec![program] }),
            env: flags::environment(&self.env, flags::variable)?,
            user: self.user,
            working_dir: self.workdir,
            tty: self.tty,
            open_stdin: self.interactive,
            is_attached,
            volumes: match self.volumes.as_deref() {
                None | Some("ro") => VolumeAccess::ReadOnly,
                Some(_) => VolumeAccess::ReadWrite,
            },
            constraints: self.constraint,
        })
    }
}

/// Runs a one-off task of `origin`, and exits with its code. With `detach`, only prints the name of its job.
pub async fn run(mut client: Client, origin: &Service, args: OneOffArgs, detach: bool) -> Result<()> {
    if origin.spec.belongs_to_node() {
        let name = &origin.spec.name;
        let command = format!("orca compose run {} COMMAND", origin.spec.key());
        return Err(Error::Usage(format!("service {name} belongs to a Compose project; use `{command}`")));
    }
    if args.tty && args.interactive && !detach {
        terminal::require_tty()?;
    }

    let job = client::one_off::create(&mut client, origin, args.into_one_off(!detach)?).await?;
    if detach {
        return format::write(&format!("{}\n", job.spec.name));
    }

    let result = follow(&client, &job).await;
    let _ = tokio::time::timeout(REMOVAL_TIMEOUT, client::services::remove(&mut client, &job)).await;
    result
}

async fn follow(client: &Client, job: &Service) -> Result<()> {
    let task = tokio::select! {
        task = wait_for(client, job, TaskState::Ready) => task?,
        Ok(()) = tokio::signal::ctrl_c() => return Err(Error::Exit(130)),
    };
    if task.status.state.is_terminal() {
        return Err(not_started(job, &task));
    }

    match attach(client, job, &task).await {
        Ok(AttachEnd::Exited(code)) => exit_result(Some(code)),
        Ok(AttachEnd::OutputEnded | AttachEnd::Detached) => Err(interrupted(job, "its output ended early")),
        Err(error @ (Error::StreamLost(_) | Error::Daemon { .. })) => Err(interrupted(job, &error.to_string())),
        Err(error) => Err(error),
    }
}

/// Attaches to the prepared task, and only then lets it start.
async fn attach(client: &Client, job: &Service, task: &Task) -> Result<AttachEnd> {
    let (mut on_node, container) = locate::find(client, &task.id.to_string()).await?;
    let spec = &job.spec.container;
    let size = if spec.tty { terminal::size() } else { None };
    let start = AttachStart { container, stdin: spec.open_stdin, size, ..AttachStart::default() };

    let (inputs, requests) = mpsc::channel::<AttachInput>(8);
    // The channel is empty, so this cannot fail.
    let _ = inputs.try_send(AttachInput { input: Some(attach_input::Input::Start(start)) });

    let connect = async {
        let output = on_node.node.attach_one_off(ReceiverStream::new(requests)).await?.into_inner();
        client::one_off::start(client, task.id).await?;

        let task = wait_for(client, job, TaskState::Running).await?;
        if task.status.has_run() { Ok(output) } else { Err(not_started(job, &task)) }
    };
    let options = AttachOptions { stdin: spec.open_stdin, tty: spec.tty, ..AttachOptions::default() };
    stdio::attach(connect, inputs, None, options).await
}

/// Waits until the job's task has reached or passed `state`, and reports the steps that take long.
async fn wait_for(client: &Client, job: &Service, state: TaskState) -> Result<Task> {
    let name = &job.spec.name;
    let mut watch = reporter::session(client).watch_services(vec![job.id.to_string()]).await?;
    let mut step = String::new();

    loop {
        let Ok(view) = tokio::time::timeout(QUIET_PERIOD, watch.next()).await else {
            if !step.is_empty() {
                eprintln!("{name}: {}", printable(&std::mem::take(&mut step)));
            }
            continue;
        };

        let mut view = view?;
        if view.services.iter().all(|job| job.removing) {
            return Err(interrupted(job, "it was removed, or no node became available"));
        }

        let Some(task) = view.tasks.pop() else { continue };
        if task.status.state >= state {
            return Ok(task);
        }
        step = view.waiting.remove(&task.id).filter(|_| task.node.is_none()).unwrap_or(task.status.message);
    }
}

fn not_started(job: &Service, task: &Task) -> Error {
    let reason = task.status.error.as_ref().map_or_else(|| task.status.message.clone(), ToString::to_string);
    if !task.status.failed_to_start() {
        return interrupted(job, &reason);
    }

    let code = u8::try_from(model::start_failure::client_exit_code(&reason)).unwrap_or(125);
    Error::Process(format!("cannot start {}: {}", job.spec.name, printable(&reason))).with_exit_code(code)
}

fn interrupted(job: &Service, reason: &str) -> Error {
    let message = format!(
        "{} was interrupted: {}. Check how far the command got before you run it again",
        job.spec.name,
        printable(reason)
    );
    Error::Incomplete(message).with_exit_code(125)
}
