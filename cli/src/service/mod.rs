//! `orca service`: manages individual services across the cluster.

mod args;
mod change;
mod convergence;
pub mod inspect;
mod list;
mod logs;
mod opts;
mod pretty;
mod progress;
mod ps;
mod rebalance;
mod spec;
pub mod task;
mod task_progress;
mod update_spec;
mod wait;

use api::control::ListServicesRequest;
use clap::Subcommand;
use model::Service;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format::natural_key;

pub use list::{ListFlags, print_services};
pub use progress::{Operation, wait_for_stack};
pub use ps::{TaskFlags, print_tasks, short_name};
pub use wait::{WaitFlags, change_failed};

/// Subcommands of `orca service`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a new service
    Create(Box<args::CreateArgs>),
    /// Display detailed information on one or more services
    Inspect(inspect::Args),
    /// Fetch the logs of a service or task
    Logs(logs::Args),
    /// List services
    #[command(alias = "list")]
    Ls(list::Args),
    /// List the tasks of one or more services
    Ps(ps::Args),
    /// Move tasks to less loaded nodes
    Rebalance(rebalance::Args),
    /// Remove one or more services
    #[command(alias = "remove")]
    Rm(change::RemoveArgs),
    /// Revert changes to a service's configuration
    Rollback(change::RollbackArgs),
    /// Scale one or multiple replicated services
    Scale(change::ScaleArgs),
    /// Update a service
    Update(Box<update_spec::UpdateArgs>),
}

impl Command {
    /// Returns the wait flags if the subcommand waits for convergence. The exit code of such a command also indicates
    /// how the wait ended.
    pub fn wait_flags(&self) -> Option<&WaitFlags> {
        match self {
            Self::Create(args) => Some(&args.common.wait),
            Self::Update(args) => Some(&args.common.wait),
            Self::Scale(args) => Some(&args.wait),
            Self::Rollback(args) => Some(&args.wait),
            Self::Rebalance(args) => Some(&args.wait),
            _ => None,
        }
    }
}

/// Runs an `orca service` subcommand.
pub async fn run(host: &DaemonTarget, command: Command) -> Result<()> {
    match command {
        Command::Create(args) => change::create(host, *args).await,
        Command::Inspect(args) => inspect::inspect(host, args).await,
        Command::Logs(args) => logs::logs(host, args).await,
        Command::Ls(args) => list::list(host, args).await,
        Command::Ps(args) => ps::list(host, args).await,
        Command::Rebalance(args) => rebalance::rebalance(host, args).await,
        Command::Rm(args) => change::remove(host, args).await,
        Command::Rollback(args) => change::rollback(host, args).await,
        Command::Scale(args) => change::scale(host, args).await,
        Command::Update(args) => change::update(host, *args).await,
    }
}

/// Returns the services of `stack`, or all services if it is `None`, sorted by name.
pub async fn list_all(client: &mut Client, stack: Option<String>) -> Result<Vec<Service>> {
    let services = client.control.list_services(ListServicesRequest { stack }).await?.into_inner().services;
    let services: Result<Vec<Service>, api::Error> = services.into_iter().map(Service::try_from).collect();
    let mut services = services?;
    services.sort_by(|a, b| natural_key(&a.spec.name).cmp(&natural_key(&b.spec.name)));
    Ok(services)
}

/// Finds a service by name, ID or ID prefix.
pub fn find<'a>(services: &'a [Service], name: &str) -> Result<&'a Service> {
    let exact = |service: &&Service| service.spec.name == name || service.id.to_string() == name;
    if let Some(service) = services.iter().find(exact) {
        return Ok(service);
    }
    let by_prefix = services.iter().filter(|service| !name.is_empty() && service.id.to_string().starts_with(name));
    match by_prefix.collect::<Vec<_>>().as_slice() {
        [service] => Ok(service),
        [] => Err(Error::NotFound { kind: "service", name: name.to_owned() }),
        several => Err(Error::NotConverged(format!(
            "service {name} is ambiguous ({} matches found): use the service ID",
            several.len()
        ))),
    }
}

/// Fetches a service by name, ID or ID prefix.
async fn fetch(client: &mut Client, name: &str) -> Result<Service> {
    let services = list_all(client, None).await?;
    find(&services, name).cloned()
}

/// Combines the collected error messages into one error. Returns `Ok` if there are none.
fn combine_errors(failed: Vec<String>) -> Result<()> {
    if failed.is_empty() { Ok(()) } else { Err(Error::Multiple(failed.join("\n"))) }
}
