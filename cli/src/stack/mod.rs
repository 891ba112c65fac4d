//! `orca stack`: deploys Compose files to the cluster.

mod deploy;
mod releases;

use api::control::RemoveStackRequest;
use clap::Subcommand;
use model::Service;
use serde_json::json;
use std::collections::BTreeMap;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format::{self, Format, Listing};
use crate::reporter;
use crate::service::{self, ListFlags, TaskFlags, WaitFlags};
pub use deploy::build_request;
use template::Value;

/// Subcommands of `orca stack`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Output the final config file, after doing merges and interpolations
    Config(deploy::ConfigArgs),
    /// Deploy a new stack or update an existing stack
    #[command(alias = "up")]
    Deploy(deploy::DeployArgs),
    /// List the releases of a stack, newest first
    History(releases::HistoryArgs),
    /// List stacks
    #[command(alias = "list")]
    Ls(ListArgs),
    /// List the tasks in the stack
    Ps(PsArgs),
    /// Remove one or more stacks
    #[command(alias = "down", alias = "remove")]
    Rm(RemoveArgs),
    /// Roll back a stack to an earlier release
    Rollback(releases::RollbackArgs),
    /// List the services in the stack
    Services(ServicesArgs),
}

impl Command {
    /// Returns the wait flags if the subcommand waits for convergence.
    pub fn wait_flags(&self) -> Option<&WaitFlags> {
        match self {
            Self::Deploy(args) => Some(&args.wait),
            Self::Rollback(args) => Some(&args.wait),
            _ => None,
        }
    }
}

/// Arguments of `orca stack ls`.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
}

/// Arguments of `orca stack ps`.
#[derive(Debug, clap::Args)]
pub struct PsArgs {
    #[command(flatten)]
    flags: TaskFlags,
    /// Name of the stack
    stack: String,
}

/// Arguments of `orca stack services`.
#[derive(Debug, clap::Args)]
pub struct ServicesArgs {
    #[command(flatten)]
    flags: ListFlags,
    /// Name of the stack
    stack: String,
}

/// Arguments of `orca stack rm`.
#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// Do not wait for stack removal
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    detach: Option<bool>,
    /// Names of the stacks
    #[arg(required = true)]
    stacks: Vec<String>,
}

/// Runs an `orca stack` subcommand.
pub async fn run(host: &DaemonTarget, command: Command) -> Result<()> {
    match command {
        Command::Config(args) => deploy::config(args),
        Command::Deploy(args) => deploy::deploy(host, args).await,
        Command::History(args) => releases::history(host, args).await,
        Command::Ls(args) => list(host, args).await,
        Command::Rollback(args) => releases::rollback(host, args).await,
        Command::Ps(args) => {
            let mut client = Client::connect(host).await?;
            let services = services(&mut client, &args.stack).await?;
            service::print_tasks(&mut client, &services, &args.flags).await
        }
        Command::Rm(args) => remove(host, args).await,
        Command::Services(args) => {
            let mut client = Client::connect(host).await?;
            services(&mut client, &args.stack).await?;
            service::print_services(&mut client, Some(args.stack), &args.flags).await
        }
    }
}

/// Returns the services of a stack. A stack without services is reported as not found.
async fn services(client: &mut Client, stack: &str) -> Result<Vec<Service>> {
    let services = service::list_all(client, Some(stack.to_owned())).await?;
    match services.is_empty() {
        true => Err(Error::NotFound { kind: "stack", name: stack.to_owned() }),
        false => Ok(services),
    }
}

const LISTING: Listing<'_> =
    Listing { kind: "*formatter.stackContext", columns: "{{.Name}}\t{{.Services}}", headers: &[] };

async fn list(host: &DaemonTarget, args: ListArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let mut stacks: BTreeMap<String, usize> = BTreeMap::new();
    for service in service::list_all(&mut client, None).await? {
        // Skip Compose projects that were started with `orca up`, because they are not stacks.
        if let Some(member) = service.spec.stack.as_ref().filter(|_| service.spec.uses_rolling_updates()) {
            *stacks.entry(member.stack.clone()).or_default() += 1;
        }
    }
    let row = |(name, count): (&String, &usize)| {
        let row = json!({ "Name": name, "Namespace": "", "Orchestrator": "Swarm", "Services": count.to_string() });
        Value::row(&row, Default::default())
    };
    LISTING.print(&args.format, &stacks.iter().map(row).collect::<Vec<_>>())
}

async fn remove(host: &DaemonTarget, args: RemoveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    for stack in args.stacks {
        let services = services(&mut client, &stack).await?;
        let keys: Vec<String> = services.iter().map(|service| service.spec.key().to_owned()).collect();
        let request = RemoveStackRequest { stack: stack.clone(), services: Vec::new() };
        let since = client.control.remove_stack(request).await?.into_inner().version;
        for service in &services {
            format::write(&format!("Removing service {}\n", service.spec.name))?;
        }
        if args.detach != Some(true) {
            compose::down::wait_until_gone(&reporter::session(&client), &stack, &keys, since).await?;
        }
    }
    Ok(())
}
