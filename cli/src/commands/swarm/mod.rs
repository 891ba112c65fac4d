//! `orca swarm ca|init|join|join-token|leave|update|upgrade|unlock|unlock-key|backup|restore|verify`.

mod acme;
mod backup;
mod ca;
mod external_ca;
mod init;
mod join;
mod join_token;
mod leave;
mod read_key;
mod restore;
mod unlock;
mod update;
mod upgrade;
mod verify;

use clap::Subcommand;

use crate::client::DaemonTarget;
use crate::error::Result;

/// Subcommands of `orca swarm`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Print or replace the cluster's root certificate
    Ca(ca::Args),
    /// Initialize a swarm with this node as its first manager
    Init(init::Args),
    /// Join a swarm as a worker or manager
    Join(join::JoinArgs),
    /// Manage join tokens
    JoinToken(join_token::TokenArgs),
    /// Leave the swarm
    Leave(leave::LeaveArgs),
    /// Update the swarm
    Update(update::Args),
    /// Upgrade Orca on all nodes, one at a time
    Upgrade(upgrade::Args),
    /// Unlock the manager on this node
    Unlock,
    /// Manage the unlock key
    UnlockKey(unlock::KeyArgs),
    /// Write an encrypted backup of the swarm state to a file
    Backup(backup::BackupArgs),
    /// Restore a swarm from a backup, with this node as its only manager
    Restore(restore::RestoreArgs),
    /// Check that all managers have the same swarm state
    Verify,
}

impl Command {
    /// Returns whether the command concerns the cluster rather than the connected node.
    pub fn works_on_any_manager(&self) -> bool {
        match self {
            Self::Ca(_)
            | Self::JoinToken(_)
            | Self::Update(_)
            | Self::Upgrade(_)
            | Self::UnlockKey(_)
            | Self::Backup(_)
            | Self::Verify => true,
            Self::Init(_) | Self::Join(_) | Self::Leave(_) | Self::Unlock | Self::Restore(_) => false,
        }
    }
}

/// Runs an `orca swarm` subcommand.
pub async fn run(host: &DaemonTarget, command: Command) -> Result<()> {
    match command {
        Command::Ca(args) => ca::run(host, args).await,
        Command::Init(args) => init::init(host, args).await,
        Command::Join(args) => join::join(host, args).await,
        Command::JoinToken(args) => join_token::token(host, args).await,
        Command::Leave(args) => leave::leave(host, args).await,
        Command::Update(args) => update::update(host, args).await,
        Command::Upgrade(args) => upgrade::upgrade(host, args).await,
        Command::Unlock => unlock::unlock(host).await,
        Command::UnlockKey(args) => unlock::unlock_key(host, args).await,
        Command::Backup(args) => backup::backup(host, args).await,
        Command::Restore(args) => restore::restore(host, args).await,
        Command::Verify => verify::verify(host).await,
    }
}
