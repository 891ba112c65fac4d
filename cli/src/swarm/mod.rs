//! `orca swarm ca|import|init|join|join-token|leave|update|unlock|unlock-key|backup|restore|verify`.

mod authority;
mod backup;
mod external;
mod import;
mod init;
mod join;
mod kept_key;
mod settings;
mod unlock;
mod verify;

use clap::Subcommand;

use crate::client::Host;
use crate::error::Result;

/// Subcommands of `orca swarm`.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Display and rotate the root CA
    Ca(authority::Args),
    /// Review and approve what nodes want to import with `swarm join --import`
    #[command(subcommand)]
    Import(import::Verb),
    /// Initialize a swarm with this node as its first manager
    Init(init::Args),
    /// Join a swarm as a worker or manager
    Join(join::JoinArgs),
    /// Manage join tokens
    JoinToken(join::TokenArgs),
    /// Leave the swarm
    Leave(join::LeaveArgs),
    /// Update the swarm
    Update(settings::Args),
    /// Unlock the manager on this node
    Unlock,
    /// Manage the unlock key
    UnlockKey(unlock::KeyArgs),
    /// Write an encrypted backup of the swarm state to a file
    Backup(backup::BackupArgs),
    /// Restore a swarm from a backup, with this node as its only manager
    Restore(backup::RestoreArgs),
    /// Check that all managers have the same swarm state
    Verify,
}

/// Runs an `orca swarm` subcommand.
pub async fn run(host: &Host, verb: Verb) -> Result<()> {
    match verb {
        Verb::Ca(args) => authority::authority(host, args).await,
        Verb::Import(verb) => import::run(host, verb).await,
        Verb::Init(args) => init::init(host, args).await,
        Verb::Join(args) => join::join(host, args).await,
        Verb::JoinToken(args) => join::token(host, args).await,
        Verb::Leave(args) => join::leave(host, args).await,
        Verb::Update(args) => settings::update(host, args).await,
        Verb::Unlock => unlock::unlock(host).await,
        Verb::UnlockKey(args) => unlock::unlock_key(host, args).await,
        Verb::Backup(args) => backup::backup(host, args).await,
        Verb::Restore(args) => backup::restore(host, args).await,
        Verb::Verify => verify::verify(host).await,
    }
}
