//! `orca secret` and `orca config`: immutable data that services receive as files.

pub mod create;
pub mod inspect;
mod list;
mod remove;

use clap::Subcommand;
pub use client::secrets::Kind;

use crate::client::DaemonTarget;
use crate::error::{Result, combine_errors};

/// Manage secrets
#[derive(Debug, Subcommand)]
pub enum SecretCommand {
    /// Create a secret from a file, STDIN or an environment variable
    Create(create::Args),
    /// Show the details of secrets, without their data
    Inspect(inspect::Args),
    /// List secrets
    #[command(alias = "list")]
    Ls(list::Args),
    /// Remove secrets that no service uses
    #[command(alias = "remove")]
    Rm(remove::Args),
}

/// Manage configs
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Create a config from a file, STDIN or an environment variable
    Create(create::Args),
    /// Show the details of configs
    Inspect(inspect::Args),
    /// List configs
    #[command(alias = "list")]
    Ls(list::Args),
    /// Remove configs that no service uses
    #[command(alias = "remove")]
    Rm(remove::Args),
}

/// Runs an `orca secret` subcommand.
pub async fn run_secret(host: &DaemonTarget, command: SecretCommand) -> Result<()> {
    match command {
        SecretCommand::Create(args) => create::create(host, Kind::Secret, args).await,
        SecretCommand::Inspect(args) => inspect::inspect(host, Kind::Secret, args).await,
        SecretCommand::Ls(args) => list::list(host, Kind::Secret, args).await,
        SecretCommand::Rm(args) => remove::remove(host, Kind::Secret, args).await,
    }
}

/// Runs an `orca config` subcommand.
pub async fn run_config(host: &DaemonTarget, command: ConfigCommand) -> Result<()> {
    match command {
        ConfigCommand::Create(args) => create::create(host, Kind::Config, args).await,
        ConfigCommand::Inspect(args) => inspect::inspect(host, Kind::Config, args).await,
        ConfigCommand::Ls(args) => list::list(host, Kind::Config, args).await,
        ConfigCommand::Rm(args) => remove::remove(host, Kind::Config, args).await,
    }
}
