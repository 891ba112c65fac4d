//! `orca runtime`: runc's command line for Orca's OCI runtime, so that other container engines can use it.
//!
//! Each command is a short-lived process with one thread. `store` holds what the commands share, and `container`
//! derives the status from it. `create` and `exec` launch processes.

mod args;
mod cgroups;
mod container;
mod create;
mod error;
mod events;
mod exec;
mod features;
mod foreground;
mod inspect;
mod json;
mod launch;
mod log;
mod process;
mod seal;
mod store;
mod template;
mod update;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Parser;

pub use crate::args::PROGRAM;
use crate::args::{Cli, Command};
use crate::container::Container;
use crate::error::{Error, Result};
use crate::store::Store;

/// Runs the command in `args`, which exclude the program's name. The process must have only one thread.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    let args: Vec<OsString> = std::iter::once(PROGRAM.into()).chain(args).collect();
    let cli = match Cli::try_parse_from(&args) {
        Ok(cli) => cli,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(u8::from(error.use_stderr()));
        }
    };

    ExitCode::from(run(&cli, &args[1..]).unwrap_or_else(|error| {
        cli.log.error(&error);
        // As in runc, so that callers can distinguish this from the failure of an executed command.
        if matches!(cli.command, Command::Exec(_)) { 255 } else { 1 }
    }))
}

fn run(cli: &Cli, args: &[OsString]) -> Result<u8> {
    let store = Store::new(cli.root.clone());
    let open = |id: &str| Container::open(&store, id);

    if !cli.sealed && matches!(cli.command, Command::Create(_) | Command::Run(_) | Command::Exec(_)) {
        match seal::execute_again(&store, args, &cli.log)? {}
    }
    // The name is only informative. After sealing, it would be a descriptor's number.
    let _ = rustix::thread::set_name(c"orca-runtime");

    match &cli.command {
        Command::Create(args) => create::create(cli, &store, args)?,
        Command::Run(args) => return create::run(cli, &store, args),
        Command::Exec(args) => return exec::exec(&store, args, &cli.log),
        Command::Start { id } => open(id)?.start(&cli.log)?,
        Command::Kill { id, signal, all } => open(id)?.kill(*signal, *all)?,
        Command::Delete { id, force } => match store.entry(id).and_then(|it| container::delete(it, *force, &cli.log)) {
            Err(Error::NotFound(_)) if *force => {}
            deleted => deleted?,
        },
        Command::Pause { id } => open(id)?.set_paused(true)?,
        Command::Resume { id } => open(id)?.set_paused(false)?,
        Command::Update(args) => open(&args.id)?.update(&update::resources(args)?)?,
        Command::State { id } => inspect::state(&open(id)?)?,
        Command::List { format, quiet } => inspect::list(&store, *format, *quiet, &cli.log)?,
        Command::Ps { format, operands } => inspect::ps(&open(operands.id())?, *format, operands.rest())?,
        Command::Events { id, stats: true, .. } => events::print_stats(&open(id)?)?,
        Command::Events { id, interval, .. } => events::follow(&open(id)?, *interval)?,
        Command::Features => json::print(format_args!("{:#}", features::features()))?,
        Command::Spec { bundle, rootless } => template::write(bundle, *rootless)?,
        Command::Checkpoint { .. } => return Err(Error::Checkpoint),
    }
    Ok(0)
}
