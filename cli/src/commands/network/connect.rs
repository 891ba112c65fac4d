//! `orca network connect`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use api::network::ConnectRequest;
use model::AttachmentSpec;

use super::flag_error;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::opts::attachment::{self, driver_options};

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
    ip: Option<Ipv4Addr>,
    /// IPv6 address (e.g., 2001:db8::33)
    #[arg(long, value_name = "ADDRESS")]
    ip6: Option<Ipv6Addr>,
    /// Add a link-local address for the container
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    link_local_ip: Vec<IpAddr>,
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
    let options = fields.map_err(|error| error.to_string());
    let options = options.and_then(|fields| driver_options(&fields).map_err(|error| error.to_string()));
    let options = options.map_err(|reason| flag_error("--driver-opt", &given, &reason))?;
    for address in &args.link_local_ip {
        model::check_link_local(*address)
            .map_err(|reason| flag_error("--link-local-ip", &address.to_string(), &reason.to_string()))?;
    }
    let attachment = AttachmentSpec {
        network: args.network,
        aliases: args.alias,
        links: attachment::parse_links(&args.link)
            .map_err(|error| flag_error("--link", &args.link.join(" "), &error.to_string()))?,
        ipv4_address: args.ip.map(Into::into),
        ipv6_address: args.ip6.map(Into::into),
        mac_address: None,
        interface_name: options.interface_name,
        sysctls: options.sysctls,
        link_local: args.link_local_ip,
        gateway_priority: args.gw_priority,
        local: false,
    };
    let mut client = Client::connect(host).await?;
    let request = ConnectRequest { container: args.container, attachment: Some(attachment.into()) };
    client.networks.connect_network(request).await?;
    Ok(())
}
