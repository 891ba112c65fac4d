//! `orca route`: shows the HTTP routes of services and manages their certificates.

mod certificates;
mod inspect;
mod list;
mod logs;
mod maintenance;
mod table;
mod zone;

use clap::Subcommand;

use crate::client::DaemonTarget;
use crate::error::Result;

/// Manage HTTP routes and their certificates
#[derive(Debug, Subcommand)]
pub enum RouteCommand {
    /// Print the root certificate of the local CA, which certifies names such as shop.localhost
    Ca,
    /// Replace the certificate of a host now, even if earlier attempts have failed
    Renew(certificates::RenewArgs),
    /// Show the details of routes
    Inspect(inspect::InspectArgs),
    /// Show the access logs of all nodes
    Logs(logs::Args),
    /// List routes with their backends and certificates
    #[command(alias = "list")]
    Ls(list::ListArgs),
    /// Manage the DNS zones for wildcard certificates and private hosts
    #[command(subcommand)]
    Zone(zone::ZoneCommand),
    /// Show a maintenance page in place of services
    #[command(subcommand)]
    Maintenance(maintenance::MaintenanceCommand),
}

/// Runs an `orca route` subcommand.
pub async fn run(host: &DaemonTarget, command: RouteCommand) -> Result<()> {
    match command {
        RouteCommand::Ca => certificates::print_ca(host).await,
        RouteCommand::Renew(args) => certificates::renew(host, args).await,
        RouteCommand::Inspect(args) => inspect::inspect(host, args).await,
        RouteCommand::Logs(args) => logs::logs(host, args).await,
        RouteCommand::Ls(args) => list::list(host, args).await,
        RouteCommand::Zone(command) => zone::run(host, command).await,
        RouteCommand::Maintenance(command) => maintenance::run(host, command).await,
    }
}
