//! `orca route`: shows the HTTP routes of services and manages their certificates.

use clap::Subcommand;

use crate::client::DaemonTarget;
use crate::error::Result;

/// Manage HTTP routes and their certificates
#[derive(Debug, Subcommand)]
pub enum RouteCommand {}

/// Runs an `orca route` subcommand.
pub async fn run(host: &DaemonTarget, command: RouteCommand) -> Result<()> {
    match command {}
}
