//! `orca swarm init`.

use api::control::{RotateCaRequest, UnlockKeyChange};
use api::swarm::InitRequest;
use client::swarm;
use model::{Availability, IpSubnet};

use super::ca::wait_for_rotation;
use super::external_ca::{self, ExternalCa};
use super::unlock;
use super::update::{self, Settings};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::opts::address_flags::AddressFlags;
use crate::output::format;

/// Arguments of `orca swarm init`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    addresses: AddressFlags,
    /// Whether the node takes tasks: active, pause or drain
    #[arg(long, value_name = "WORD", default_value = "active")]
    availability: Availability,
    /// Address range from which networks get their subnets, as a CIDR
    #[arg(long, value_name = "SUBNET", value_delimiter = ',')]
    default_addr_pool: Vec<IpSubnet>,
    /// Prefix length of the subnets taken from --default-addr-pool
    #[arg(long, value_name = "LENGTH", default_value_t = 24)]
    default_addr_pool_mask_length: u8,
    /// UDP port for container traffic between nodes (1024 - 49151)
    #[arg(long, value_name = "PORT", default_value_t = model::MESH_PORT.into())]
    data_path_port: u32,
    /// Start a new cluster from this manager's state after losing the other managers, optionally at a new address
    #[arg(
        long,
        conflicts_with_all = ["availability", "default_addr_pool", "default_addr_pool_mask_length", "Settings", "data_path", "data_path_port"]
    )]
    force_new_cluster: bool,
    /// Lock the managers' data, so that a restarted manager needs the unlock key
    #[arg(long, conflicts_with = "force_new_cluster")]
    autolock: bool,
    /// Use an external CA to issue node certificates: protocol=cfssl,url=https://…,cacert=FILE
    #[arg(long, value_name = "KEY=VALUE,…", conflicts_with = "force_new_cluster")]
    external_ca: Option<ExternalCa>,
    #[command(flatten)]
    settings: Settings,
}

/// Initializes a swarm with this node as its first manager.
pub async fn init(host: &DaemonTarget, args: Args) -> Result<()> {
    let pools = update::pools(&args.default_addr_pool, args.default_addr_pool_mask_length)?;
    let force = args.force_new_cluster;
    let mut client = Client::connect_or_start(host).await?;
    let request = InitRequest {
        listen_address: args.addresses.listen,
        advertise_address: args.addresses.advertise,
        availability: api::types::Availability::from(args.availability).into(),
        spec: Some(args.settings.spec()),
        data_path_address: args.addresses.data_path,
        data_path_port: args.data_path_port,
        address_pools: pools.into_iter().map(Into::into).collect(),
        force_new_cluster: args.force_new_cluster,
    };

    let rotation = args.external_ca.as_ref().map(|other| external_ca::rotation_request(Some(other))).transpose()?;
    let mut reply = swarm::init(&mut client, request).await?;
    if !reply.warning.is_empty() {
        crate::output::options::warn(&reply.warning);
    }

    // The swarm already exists at this point. Even if the CA rotation fails, finish the other steps and print their
    // output.
    let rotated = match rotation {
        Some(rotation) => rotate_to_external_ca(&mut client, rotation).await.map(|token| reply.worker_token = token),
        None => Ok(()),
    };
    let node = &reply.node;
    let done = match force {
        true => format!("Swarm recovered: current node ({node}) is now its only manager."),
        false => format!("Swarm initialized: current node ({node}) is now a manager."),
    };

    format::write(&format!(
        "{done}\n\n\
         To add a worker to this swarm, run the following command:\n\n    \
         orca swarm join --token {} {}\n\n\
         To add a manager to this swarm, run 'orca swarm join-token manager' and follow the instructions.\n\n",
        reply.worker_token, reply.address
    ))?;

    if args.autolock {
        let key = swarm::change_key(&mut client, UnlockKeyChange::On).await?;
        format::write(&unlock::instructions(&key))?;
    }
    rotated
}

/// Rotates to an external CA and returns the new worker join token.
async fn rotate_to_external_ca(client: &mut Client, rotation: RotateCaRequest) -> Result<String> {
    swarm::init_external_ca(client, rotation).await.map_err(|error| {
        Error::Incomplete(format!("{error}; to retry, run `orca swarm ca --rotate` with the same --external-ca"))
    })?;
    wait_for_rotation(client, true).await?;
    Ok(swarm::join_token(client, api::types::NodeRole::Worker, false).await?)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        _args: super::Args,
    }

    #[test]
    fn force_new_cluster_conflicts_with_settings_flags() {
        for flag in ["--task-history-limit=3", "--rebalance", "--cert-expiry=90h", "--dispatcher-heartbeat=5s"] {
            assert!(TestCli::try_parse_from(["init", flag]).is_ok(), "{flag}");
            assert!(TestCli::try_parse_from(["init", "--force-new-cluster", flag]).is_err(), "{flag}");
        }
    }
}
