//! `orca migrate docker`: shows a plan, and moves this host from Docker to Orca or back.

mod firewall;

use std::cell::RefCell;
use std::path::PathBuf;

use api::client::Endpoint;
use clap::{Args, Subcommand};
use compose::StepStatus;
use migrate::{Migration, Phase, Plan, Reporter};

use super::daemon::{DOCKER_PATH, SettingsImport, restart_in_place};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::progress::Progress;
use crate::output::table::Table;
use crate::output::{format, options, prompt};

const MOVED: &str = "This host has moved to Orca. To switch back, run `orca migrate docker --undo`.\n";

/// The subcommands of `orca migrate`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Take over Docker's images, volumes, networks, containers, Compose projects and settings
    Docker(DockerArgs),
}

/// Arguments of `orca migrate docker`.
#[derive(Debug, Args)]
pub struct DockerArgs {
    /// Show the plan and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation
    #[arg(short, long)]
    yes: bool,
    /// Switch back to Docker, without the data that was written to volumes since
    #[arg(long)]
    undo: bool,
    /// Path of Docker's socket
    #[arg(long, value_name = "SOCKET", default_value = "/var/run/docker.sock")]
    from: PathBuf,
    /// Configuration file of Docker's daemon
    #[arg(long, value_name = "FILE", default_value = DOCKER_PATH)]
    settings: PathBuf,
    /// Do not copy the settings of Docker's daemon
    #[arg(long)]
    no_settings: bool,
    /// Continue although the host's firewall closes a published port, or has rules for Docker's containers
    #[arg(long)]
    ignore_firewall: bool,
    /// Directory for the stack files of a swarm
    #[arg(long, value_name = "DIR", default_value = "stacks")]
    stacks: PathBuf,
}

impl From<migrate::Error> for Error {
    fn from(error: migrate::Error) -> Self {
        Self::Local { action: "migrate", reason: error.to_string() }
    }
}

fn undo_error(error: migrate::Error) -> Error {
    Error::Local { action: "switch back to Docker", reason: error.to_string() }
}

/// Runs `orca migrate`.
pub async fn run(host: &DaemonTarget, Command::Docker(args): Command) -> Result<()> {
    let mut migration = open(host, &args).await?;
    if args.undo {
        return undo(&mut migration, &args).await;
    }

    match migration.phase() {
        Phase::Copying => forward(host, &mut migration, &args).await,
        Phase::Stopped => {
            if migration.may_have_writes().await {
                return Err(Error::Precondition("an earlier run was interrupted, and Orca may have writes that Docker lacks; see them and switch back with `orca migrate docker --undo`".into()));
            }

            start_over(host, &mut migration, &args).await
        }
        Phase::Starting => {
            let changes = migration.outdated().await?;
            if !changes.is_empty() {
                changes.iter().for_each(|change| options::warn(change));
                return start_over(host, &mut migration, &args).await;
            }

            format::write("An earlier run was interrupted after it had copied everything.\n")?;
            if !is_approved(&Plan::default(), &args, "Start the remaining containers in Orca?")? {
                return Ok(());
            }
            uninterrupted(async |steps| migration.resume(steps).await).await?;
            format::write(MOVED)
        }
        Phase::Done => {
            let plan = migration.plan_repeat().await?;
            if plan.rows.is_empty() && plan.blockers.is_empty() {
                plan.notes.iter().for_each(|note| options::warn(note));
            } else if is_approved(&plan, &args, "Write the stack files?")? {
                migration.repeat(&plan, &args.stacks, &Steps::open()).await?;
            }
            format::write(MOVED)
        }
    }
}

async fn open(host: &DaemonTarget, args: &DockerArgs) -> Result<Migration> {
    let socket = match Endpoint::parse(&host.address)? {
        Endpoint::Unix(socket) if rustix::process::geteuid().is_root() => socket,
        _ => return Err(Error::Precondition("a migration reads Docker's files: run it as root on the host".into())),
    };

    let on_wait = || eprintln!("Waiting for Orca's daemon, which is recovering an interrupted run...");
    let connected = Client::connect_or_start(&DaemonTarget { dry_run: args.dry_run, ..host.clone() }).await;
    if args.undo {
        // The journal decides whether Orca's daemon is needed.
        return Migration::open(args.from.clone(), socket, on_wait).await.map_err(undo_error);
    }

    connected?;
    Ok(Migration::open(args.from.clone(), socket, on_wait).await?)
}

async fn start_over(host: &DaemonTarget, migration: &mut Migration, args: &DockerArgs) -> Result<()> {
    format::write("An earlier run was interrupted. Docker's containers are brought back first.\n")?;
    undo(migration, args).await?;
    if args.dry_run { Ok(()) } else { forward(host, migration, args).await }
}

async fn forward(host: &DaemonTarget, migration: &mut Migration, args: &DockerArgs) -> Result<()> {
    eprintln!("Measuring Docker's data...");
    let mut plan = migration.plan().await?;
    let settings = if args.no_settings { None } else { SettingsImport::plan(host, &args.settings, &mut plan).await? };
    check_exposure(&mut plan);
    let blockers = firewall::blockers(host, &plan, args).await?;
    plan.blockers.extend(blockers);
    if !is_approved(&plan, args, "Move this host to Orca? Containers stop only for the final pass.")? {
        return Ok(());
    }

    if let Some(settings) = settings {
        settings.apply(host).await?;
    } else if plan.needs_restart {
        restart_in_place(host).await?;
    }
    let prepared = migration.prepare(&plan, &args.stacks, &Steps::open()).await?;

    // The copy may have taken hours, and Orca's daemon has changed the firewall in the meantime.
    fail_if_blocked(&firewall::blockers(host, &plan, args).await?)?;
    uninterrupted(async |steps| migration.switch(prepared, steps).await).await?;
    format::write(MOVED)
}

/// Blocks a plan that would let more clients reach the containers.
fn check_exposure(plan: &mut Plan) {
    for (key, value) in &plan.missing_settings {
        plan.blockers.push(format!(
            "Docker restricts access to its containers with \"{key}\": {value}. Restart Orca's daemon with that setting."
        ));
    }
}

async fn undo(migration: &mut Migration, args: &DockerArgs) -> Result<()> {
    if !is_approved(&migration.plan_undo().await.map_err(undo_error)?, args, "Switch back to Docker?")? {
        return Ok(());
    }

    uninterrupted(async |steps| migration.undo(steps).await).await.map_err(undo_error)?;
    format::write("The containers are in Docker. Orca keeps its copies of the images, volumes and settings.\n")
}

/// Runs a step during which Ctrl-C or a lost SSH session would leave the containers stopped. Signals work again
/// afterwards, because a prompt and a long copy may follow.
async fn uninterrupted<T>(step: impl AsyncFnOnce(&Steps) -> T) -> T {
    eprintln!("Switching. This step ignores Ctrl-C.");
    let previous = [libc::SIGINT, libc::SIGHUP, libc::SIGTERM].map(|signal| {
        // SAFETY: `SIG_IGN` installs no handler.
        (signal, unsafe { libc::signal(signal, libc::SIG_IGN) })
    });

    let result = step(&Steps::open()).await;

    for (signal, handler) in previous {
        // SAFETY: This was the signal's handler, and this command installs none with `SA_SIGINFO` for these signals.
        unsafe { libc::signal(signal, handler) };
    }
    result
}

/// Prints a plan, and returns whether to carry it out. Fails if it has blockers or the user declines.
fn is_approved(plan: &Plan, args: &DockerArgs, question: &str) -> Result<bool> {
    if !plan.rows.is_empty() {
        let mut table = Table::new(&["KIND", "NAME", "ACTION"]);
        plan.rows.iter().for_each(|row| table.row(row.clone()));
        format::write(&table.render())?;
    }
    plan.notes.iter().for_each(|note| options::warn(note));

    fail_if_blocked(&plan.blockers)?;
    if args.dry_run || args.yes || prompt::confirm(question)? {
        return Ok(!args.dry_run);
    }
    Err(Error::Declined("the plan was not confirmed; to run without a prompt, add --yes".into()))
}

fn fail_if_blocked(blockers: &[String]) -> Result<()> {
    if blockers.is_empty() {
        return Ok(());
    }
    Err(Error::Precondition(format!("resolve this first:\n  {}", blockers.join("\n  "))))
}

struct Steps(RefCell<Progress>);

impl Steps {
    fn open() -> Self {
        Self(RefCell::new(Progress::new()))
    }
}

impl Reporter for Steps {
    fn working(&self, object: &str, status: &str) {
        self.0.borrow_mut().set(object, status, StepStatus::Working);
    }

    fn done(&self, object: &str, status: &str) {
        self.0.borrow_mut().set(object, status, StepStatus::Done);
    }

    fn warn(&self, message: &str) {
        options::warn(message);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn switch_survives_signals() {
        for signal in [libc::SIGINT, libc::SIGHUP, libc::SIGTERM] {
            // SAFETY: `raise` has no preconditions.
            let status = uninterrupted(async |_| unsafe { libc::raise(signal) }).await;
            assert_eq!(status, 0);
        }
    }
}
