//! `orca swarm init`.

use api::control::{JoinTokenRequest, RotateAuthorityRequest, UnlockKeyChange};
use api::swarm::InitRequest;
use model::{Availability, IpSubnet, NodeRole};

use super::authority::taken_over;
use super::external::{self, ExternalCa};
use super::settings::{self, Settings};
use super::unlock;
use crate::client::{Client, Host};
use crate::daemon::Said;
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca swarm init`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    addresses: Said,
    /// Availability of the node: active, pause or drain
    #[arg(long, value_name = "WORD", default_value = "active")]
    availability: Availability,
    /// Default address pool for network subnets, in CIDR format
    #[arg(long, value_name = "SUBNET", value_delimiter = ',')]
    default_addr_pool: Vec<IpSubnet>,
    /// Default address pool subnet mask length
    #[arg(long, value_name = "LENGTH", default_value_t = 24)]
    default_addr_pool_mask_length: u8,
    /// UDP port to use for data path traffic between nodes (1024 - 49151)
    #[arg(long, value_name = "PORT", default_value_t = model::MESH_PORT.into())]
    data_path_port: u32,
    /// Force create a new cluster from this manager's current state after losing the other managers, optionally at a
    /// new address
    #[arg(
        long,
        conflicts_with_all = ["availability", "default_addr_pool", "default_addr_pool_mask_length", "Settings", "data_path", "data_path_port"]
    )]
    force_new_cluster: bool,
    /// Enable manager autolocking (requiring an unlock key to start a stopped manager)
    #[arg(long, conflicts_with = "force_new_cluster")]
    autolock: bool,
    /// Use an external CA to issue node certificates: protocol=cfssl,url=https://…,cacert=FILE
    #[arg(long, value_name = "KEY=VALUE,…", conflicts_with = "force_new_cluster")]
    external_ca: Option<ExternalCa>,
    #[command(flatten)]
    settings: Settings,
}

/// Initializes a swarm with this node as its first manager.
pub async fn init(host: &Host, args: Args) -> Result<()> {
    let pools = settings::pools(&args.default_addr_pool, args.default_addr_pool_mask_length)?;
    let force = args.force_new_cluster;
    let mut client = Client::connect_or_start(host).await?;
    let request = InitRequest {
        listen_address: args.addresses.listen,
        advertise_address: args.addresses.advertise,
        availability: api::types::Availability::from(args.availability).into(),
        spec: Some(args.settings.spec().into()),
        data_path_address: args.addresses.data_path,
        data_path_port: args.data_path_port,
        address_pools: pools.into_iter().map(Into::into).collect(),
        force_new_cluster: args.force_new_cluster,
    };
    let authority = args.external_ca.as_ref().map(|other| external::request(Some(other))).transpose()?;
    let mut reply = client.swarm.init(request).await?.into_inner();
    // The swarm already exists at this point. Even if the CA rotation fails, finish the other steps and print their
    // output.
    let handed_over = match authority {
        Some(authority) => hand_over(&mut client, authority).await.map(|token| reply.worker_token = token),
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
        let key = unlock::change_key(&mut client, UnlockKeyChange::On).await?;
        format::write(&unlock::instructions(&key))?;
    }
    handed_over
}

/// Rotates to an external CA and returns the new worker join token.
async fn hand_over(client: &mut Client, authority: RotateAuthorityRequest) -> Result<String> {
    let begun = client.control.rotate_authority(authority).await;
    begun.map_err(|error| {
        let reason = error.message();
        Error::NotConverged(format!(
            "the swarm was initialized, but still uses its internal CA: {reason}; to retry, run `orca swarm ca --rotate` with the same --external-ca"
        ))
    })?;
    taken_over(client, true).await?;
    let role = api::types::NodeRole::from(NodeRole::Worker).into();
    Ok(client.control.join_token(JoinTokenRequest { role, rotate: false }).await?.into_inner().token)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        _args: super::Args,
    }

    #[test]
    fn a_cluster_that_goes_on_keeps_its_settings() {
        for flag in ["--task-history-limit=3", "--rebalance", "--cert-expiry=90h", "--dispatcher-heartbeat=5s"] {
            assert!(Line::try_parse_from(["init", flag]).is_ok(), "{flag}");
            assert!(Line::try_parse_from(["init", "--force-new-cluster", flag]).is_err(), "{flag}");
        }
    }
}
