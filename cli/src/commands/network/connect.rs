//! `orca network connect`.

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
    /// Add network-scoped alias for the container
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    alias: Vec<String>,
    /// Add link to another container: CONTAINER[:ALIAS]
    #[arg(long, value_name = "CONTAINER[:ALIAS]")]
    link: Vec<String>,
    /// IPv4 address (e.g., 172.30.100.104)
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<String>,
    /// IPv6 address (e.g., 2001:db8::33)
    #[arg(long, value_name = "ADDRESS")]
    ip6: Option<String>,
    /// Add a link-local address for the container
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    link_local_ip: Vec<String>,
    /// Highest gw-priority provides the default gateway; on a tie, the network connected first does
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
