//! `orca network connect|disconnect`.

use docker_types::parse;
use docker_types::types::{EndpointIpamConfig, EndpointSettings};

use super::flag_error;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::opts::flags;
use crate::output::options::warn;

/// Arguments of `orca network connect`.
#[derive(Debug, clap::Args)]
pub struct ConnectArgs {
    /// Another DNS name for the container on this network
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    alias: Vec<String>,
    /// Reach another container under an alias: CONTAINER[:ALIAS]
    #[arg(long, value_name = "CONTAINER[:ALIAS]")]
    link: Vec<String>,
    /// Fixed IPv4 address, such as 10.5.0.20
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<String>,
    /// Fixed IPv6 address, such as fd00:5::20
    #[arg(long, value_name = "ADDRESS")]
    ip6: Option<String>,
    /// Link-local address for the container's interface
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    link_local_ip: Vec<String>,
    /// Priority as the default gateway: the highest wins, and on a tie the network connected first
    #[arg(long, default_value_t = 0, allow_negative_numbers = true, value_name = "NUMBER")]
    gw_priority: i64,
    /// Driver options: com.docker.network.endpoint.ifname=NAME, com.docker.network.endpoint.sysctls=KEY=VALUE
    #[arg(long, value_name = "KEY=VALUE")]
    driver_opt: Vec<String>,
    /// Network to connect to
    network: String,
    /// Container to connect
    container: String,
}

/// Connects a container to a network. For a running container, this takes effect immediately.
pub async fn connect(host: &DaemonTarget, args: ConnectArgs) -> Result<()> {
    let given = args.driver_opt.join(",");
    // As in Docker, an option that contains commas must be quoted.
    let fields = if given.is_empty() { Ok(Vec::new()) } else { model::csv::fields(&given) };
    let options = fields.map_err(|error| flag_error("--driver-opt", &given, &error.to_string()))?;
    let settings = EndpointSettings {
        ipam_config: Some(EndpointIpamConfig {
            ipv4_address: args.ip,
            ipv6_address: args.ip6,
            link_local_ips: args.link_local_ip,
        }),
        links: Some(args.link),
        aliases: Some(args.alias),
        driver_opts: Some(flags::labels(&options)),
        gw_priority: args.gw_priority,
        ..EndpointSettings::default()
    };

    let mut warnings = Vec::new();
    let attachment = parse::endpoint(&args.network, settings, &mut warnings)?;
    warnings.iter().for_each(|warning| warn(warning));

    let mut client = Client::connect(host).await?;
    Ok(client::networks::connect(&mut client, &args.container, attachment).await?)
}

/// Arguments of `orca network disconnect`.
#[derive(Debug, clap::Args)]
pub struct DisconnectArgs {
    /// Do not fail if the container is not connected
    #[arg(short, long)]
    force: bool,
    /// Network to disconnect from
    network: String,
    /// Container to disconnect
    container: String,
}

/// Disconnects a container from a network. For a running container, this takes effect immediately.
pub async fn disconnect(host: &DaemonTarget, args: DisconnectArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    Ok(client::networks::disconnect(&mut client, &args.container, &args.network, args.force).await?)
}
