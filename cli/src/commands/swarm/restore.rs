//! `orca swarm restore`.

use std::path::PathBuf;

use api::swarm::{RestoreHeader, RestoreResponse};

use super::backup::KEY_PROMPT;
use super::read_key;
use crate::client::{Client, DaemonTarget};
use crate::commands::image::upload::Source;
use crate::error::{Error, Result};
use crate::opts::address_flags::AddressFlags;
use crate::output::format;

/// What the managers cannot compare with the backup.
const UNCHECKED: &str = "Node labels are as in the backup. Former managers and nodes that joined after the backup were \
    not checked for newer volumes: join them again, then look for `conflict` in `orca volume ls --cluster`.";

/// Arguments of `orca swarm restore`.
#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    /// Read the key (ORCAKEY-1-…) from a file, or - for stdin (default: prompt for it)
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    #[command(flatten)]
    addresses: AddressFlags,
    /// Remove this node's stacks, services, secrets, configs and firewall rules (Compose projects and volumes are kept)
    #[arg(long)]
    discard: bool,
    /// Activate a node that is drained or paused in the backup (repeatable)
    #[arg(long, value_name = "NODE")]
    activate: Vec<String>,
    /// Leave nodes drained or paused as in the backup, even if that stops services
    #[arg(long)]
    keep_availability: bool,
    /// Accept the keys of the backup's users, including any that were revoked since
    #[arg(long)]
    keep_users: bool,
    /// Keep out a worker that was removed since the backup (repeatable)
    #[arg(long, value_name = "NODE")]
    remove_node: Vec<String>,
    /// Restore even if a manager of the original swarm is still reachable
    #[arg(short, long)]
    force: bool,
    /// Path of the backup file
    file: PathBuf,
}

/// Restores a swarm from a backup, with this node as its only manager.
pub async fn restore(host: &DaemonTarget, args: RestoreArgs) -> Result<()> {
    let key = read_key::read(args.key_file.as_deref(), "--key-file", KEY_PROMPT)?;
    // Validate the backup before starting or contacting a daemon.
    crate::platform::verify_backup(&args.file, &args.file, &key)?;
    let mut client = Client::connect_or_start(host).await?;
    let header = RestoreHeader {
        key: key.reveal().to_vec(),
        listen_address: args.addresses.listen.clone(),
        advertise_address: args.addresses.advertise.clone(),
        data_path_address: args.addresses.data_path.clone(),
        discard: args.discard,
        force: args.force,
        activate: args.activate.clone(),
        keep_availability: args.keep_availability,
        keep_users: args.keep_users,
        remove_nodes: args.remove_node.clone(),
    };

    let backup = Source::open(&args.file).await?;
    let reply = client::upload::restore(&client, header, backup.chunks()).await.into_result()?;
    let removed_notice = match reply.removed.as_slice() {
        [] => String::new(),
        removed => format!(
            "The previous managers were removed from the swarm: {}. If any of them is still running, run `orca swarm leave --force` on it.\n",
            removed.join(", ")
        ),
    };
    let differences = match reply.differences.as_slice() {
        [] => "The nodes' tasks match the backup.".to_owned(),
        lines => format!("The cluster differed from the backup:\n  {}", lines.join("\n  ")),
    };

    format::write(&format!(
        "Swarm restored: current node ({}) is now the only manager of {}, at {}.\n{removed_notice}{differences}\n{UNCHECKED}\n",
        reply.node, reply.cluster, reply.address
    ))?;
    format::write(&describe_access(&reply, &args))?;

    let key = client::swarm::change_key(&mut client, api::control::UnlockKeyChange::Keep).await?;
    if !key.is_empty() {
        let instructions = super::unlock::instructions(&key);
        format::write(&format!("\nAutolock is enabled, with the key from the time of the backup.\n{instructions}"))?;
    }

    if reply.stopped_services.is_empty() {
        return Ok(());
    }
    Err(Error::Incomplete(format!(
        "the cluster is restored, but these services cannot start: {}. Deploy their current versions now",
        reply.stopped_services.join(", ")
    )))
}

/// Says who can connect to the restored cluster, and how to change that.
fn describe_access(reply: &RestoreResponse, args: &RestoreArgs) -> String {
    let mut lines = vec!["The join tokens are new: get one with `orca swarm join-token worker`.".to_owned()];

    let users = reply.users.join(", ");
    if !users.is_empty() && args.keep_users {
        lines.push(format!(
            "These users have access, even if they were revoked after the backup: {users}. To revoke one again, run \
             `orca user revoke NAME`."
        ));
    } else if !users.is_empty() {
        lines.push(format!(
            "These users are locked out, because their keys may have been revoked after the backup: {users}. To let \
             one in again, give it the new key from `orca user renew NAME`."
        ));
    }

    if !reply.workers.is_empty() {
        lines.push(format!(
            "These workers may reconnect: {}. If one was removed after the backup, run \
             `orca node rm --force --keep-volumes NODE` now.",
            reply.workers.join(", ")
        ));
    }
    lines.join("\n") + "\n"
}
