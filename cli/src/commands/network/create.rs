//! `orca network create`.

use api::network::{CreateRequest, CreateResponse};
use client::networks;

use super::flag_error;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::opts::flags;
use crate::output::format;

/// Arguments of `orca network create`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Kind of network: bridge, macvlan, ipvlan, or overlay for a cluster-wide network
    #[arg(short, long, default_value = "bridge")]
    driver: String,
    /// Subnet in CIDR format, such as 10.7.0.0/24 (default: allocated automatically)
    #[arg(long, value_name = "SUBNET", value_delimiter = ',')]
    subnet: Vec<String>,
    /// Gateway address of a subnet, IPv4 or IPv6
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    gateway: Vec<String>,
    /// Part of the subnet from which containers get addresses
    #[arg(long, value_name = "SUBNET", value_delimiter = ',')]
    ip_range: Vec<String>,
    /// Reserve an auxiliary IPv4 or IPv6 address for another device: NAME=ADDRESS
    #[arg(long, value_name = "NAME=ADDRESS")]
    aux_address: Vec<String>,
    /// Allow no traffic to or from outside the network
    #[arg(long)]
    internal: bool,
    /// Allow standalone containers to attach to a swarm network (local networks always allow this)
    #[arg(long)]
    attachable: bool,
    /// Enable IPv6 address assignment
    #[arg(long)]
    ipv6: bool,
    /// Give containers IPv4 addresses (default true)
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    ipv4: Option<bool>,
    /// Add a label to the network
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = flags::label)]
    label: Vec<String>,
    /// Option for the driver
    #[arg(short, long, value_name = "KEY=VALUE")]
    opt: Vec<String>,
    /// Option for the IPAM driver (no effect)
    #[arg(long, value_name = "KEY=VALUE")]
    ipam_opt: Vec<String>,
    /// Only store the subnets and options, for networks that name this one in --config-from
    #[arg(long)]
    config_only: bool,
    /// Take the subnets and options from the config-only network of this name on each node
    #[arg(long, value_name = "NETWORK")]
    config_from: Option<String>,
    /// Scope of the network: local, or swarm so that services can use it (default: swarm only for overlay)
    #[arg(long)]
    scope: Option<String>,
    /// Mark an overlay network as the ingress network (no effect: the routing mesh needs none)
    #[arg(long)]
    ingress: bool,
    /// Name of the network
    network: String,
}

/// Creates a network and prints its ID.
pub async fn create(host: &DaemonTarget, mut args: Args) -> Result<()> {
    if let Some(text) = args.aux_address.iter().find(|text| !text.contains('=')) {
        return Err(flag_error("--aux-address", text, "expected NAME=ADDRESS"));
    }

    // Docker reads an empty value as an empty list.
    for list in [&mut args.subnet, &mut args.ip_range, &mut args.gateway] {
        list.retain(|item| !item.is_empty());
    }

    let mut client = Client::connect_or_start(host).await?;
    let request = CreateRequest {
        name: args.network,
        driver: args.driver,
        options: flags::labels(&args.opt),
        labels: flags::labels(&args.label),
        internal: args.internal,
        attachable: args.attachable,
        ipv6: args.ipv6,
        ipv4: args.ipv4,
        subnets: args.subnet,
        ranges: args.ip_range,
        gateways: args.gateway,
        auxiliary: flags::labels(&args.aux_address),
        cluster_subnets: Default::default(),
        ipam_options: flags::labels(&args.ipam_opt),
        config_only: args.config_only,
        config_from: args.config_from.filter(|name| !name.is_empty()),
        scope: args.scope.unwrap_or_default(),
        ingress: args.ingress,
    };

    let CreateResponse { id, warnings } = networks::create(&mut client, request).await?;
    for warning in warnings {
        eprintln!("WARNING: {warning}");
    }
    format::write(&format!("{id}\n"))
}
