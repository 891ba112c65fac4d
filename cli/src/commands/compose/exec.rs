//! `orca compose exec`.

use clap::Args;
use compose::DryRunStep;

use super::project::ProjectArgs;
use super::select;
use crate::client::{Client, DaemonTarget};
use crate::commands::container::attach::DetachKeysArgs;
use crate::commands::container::exec::{Exec, ProcessArgs, run};
use crate::error::Result;
use crate::opts::flags;
use crate::output::{dry_run, terminal};

/// Arguments of `orca compose exec`.
#[derive(Debug, Args)]
pub struct ExecArgs {
    /// Start the command and return without waiting
    #[arg(short, long)]
    detach: bool,
    /// Number of the replica, for a service that has several
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "NUMBER")]
    index: u32,
    /// Run without a terminal
    #[arg(short = 'T', long = "no-tty", alias = "no-TTY")]
    no_tty: bool,
    /// Keep standard input open (enabled by default)
    #[arg(short, long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    interactive: bool,
    /// Give the command a terminal (enabled by default when run from a terminal)
    #[arg(short, long)]
    tty: bool,
    #[command(flatten)]
    process: ProcessArgs,
    /// Service name
    service: String,
    /// Command and its arguments
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true, value_parser = flags::any_text())]
    command: Vec<String>,
}

/// Runs a command in a service's container.
pub async fn exec(host: &DaemonTarget, project: &ProjectArgs, args: ExecArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let container = select::container_of_service(&mut client, project, &args.service, args.index, false).await?;
    if host.dry_run {
        let command = args.command.join(" ");
        dry_run::print([DryRunStep::new("Command", format!("{command:?} in {}", container.name), "Executed")]);
        return Ok(());
    }

    let interactive_terminal = terminal::stdin_is_terminal() && terminal::stdout_is_terminal();
    let mut process = args.process;
    project.resolve_env(&mut process.env)?;
    let exec = Exec {
        container: container.id,
        command: args.command,
        process,
        detach: args.detach,
        stdin: args.interactive && !args.detach,
        keys: DetachKeysArgs { detach_keys: None },
        tty: !args.no_tty && !args.detach && (args.tty || interactive_terminal),
    };
    run(&mut client, exec).await
}
