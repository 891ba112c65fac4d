//! `orca user create|ls|renew|revoke|update`: manages who can connect to the managers over `tcp://`.

mod address;
mod bundle;
mod create;
mod list;
mod renew;
mod revoke;
mod update;

use clap::Subcommand;

use crate::client::DaemonTarget;
use crate::context::ConnectionOptions;
use crate::context::store::Store;
use crate::error::Result;

/// Manage users and their certificates
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Create a user, and write its key and certificates to a directory
    Create(create::CreateArgs),
    /// List users
    #[command(alias = "list")]
    Ls(list::ListArgs),
    /// Write a new key and certificate for a user, while the old ones stay valid
    Renew(renew::RenewArgs),
    /// Revoke users and close their connections
    #[command(alias = "rm")]
    Revoke(revoke::RevokeArgs),
    /// Change a user's role or stacks; its certificates stay valid
    Update(update::UpdateArgs),
}

/// Runs an `orca user` subcommand.
pub async fn run(choice: &ConnectionOptions, host: &DaemonTarget, command: UserCommand) -> Result<()> {
    let store = Store::open(choice.config.clone());
    match command {
        UserCommand::Create(args) => create::create(host, &store, args).await,
        UserCommand::Ls(args) => list::list(host, args).await,
        UserCommand::Renew(args) => renew::renew(host, &store, args).await,
        UserCommand::Revoke(args) => revoke::revoke(host, args).await,
        UserCommand::Update(args) => update::update(host, args).await,
    }
}
