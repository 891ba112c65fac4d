//! `orca firewall allow|deny|rm`.

use api::swarm::GetSwarmRequest;
use model::{FirewallAction, FirewallMatch, IpSubnet, Protocol};

use super::nodes;
use crate::client::{Client, DaemonTarget};
use crate::commands::node;
use crate::error::{Error, Result};

/// The clients and ports that a rule applies to
#[derive(Debug, clap::Args)]
pub struct RuleArgs {
    /// Apply only to this published port: PORT[/PROTOCOL]
    #[arg(short, long, value_parser = port)]
    port: Option<(Protocol, u16)>,
    /// Apply only on this node (default: all nodes)
    #[arg(long)]
    node: Option<String>,
    /// Source of the traffic: an IP address, a subnet, or `any`
    #[arg(value_parser = source)]
    source: Source,
}

/// The source subnet of a rule. `None` matches all addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Source(Option<IpSubnet>);

fn source(text: &str) -> Result<Source, String> {
    let single_host = |address: std::net::IpAddr| IpSubnet::new(address, if address.is_ipv4() { 32 } else { 128 });
    match text {
        "any" => Ok(Source(None)),
        _ => text
            .parse()
            .ok()
            .or_else(|| text.parse().ok().and_then(single_host))
            .map(|source| Source(Some(source)))
            .ok_or_else(|| "expected an address, a subnet such as 203.0.113.0/24, or any".into()),
    }
}

fn port(text: &str) -> Result<(Protocol, u16), String> {
    let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol =
        [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter().find(|known| known.to_string() == protocol);
    let number = number.parse().ok().filter(|number| *number != 0);
    protocol.zip(number).ok_or_else(|| "expected PORT or PORT/PROTOCOL, as in 5432 or 53/udp".into())
}

/// Sets the action of a rule, or removes the rule if `access` is `None`.
pub async fn set(host: &DaemonTarget, rule: RuleArgs, access: Option<FirewallAction>) -> Result<()> {
    let RuleArgs { port, node, source: Source(source) } = rule;
    // Start the daemon if needed, because a rule may be added before the first container is created.
    let mut client = Client::connect_or_start(host).await?;
    let node = match node {
        Some(name) => {
            let own = client.swarm.get_swarm(GetSwarmRequest {}).await?.into_inner().node;
            Some(node::find(&nodes(&mut client).await?.0, &own, &name)?.id)
        }
        None => None,
    };

    let changed = client::swarm::set_firewall_rule(&mut client, FirewallMatch { source, port, node }, access).await?;
    if access.is_none() && !changed {
        return Err(Error::Precondition("no such firewall rule: run `orca firewall ls` to list the rules".into()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sources_and_ports() {
        let read = |text: &str| source(text).map(|Source(source)| source.map(|source| source.to_string()));
        assert_eq!(read("any"), Ok(None));
        assert_eq!(read("203.0.113.7"), Ok(Some("203.0.113.7/32".into())));
        assert_eq!(read("10.1.2.3/8"), Ok(Some("10.0.0.0/8".into())));
        assert_eq!(read("2001:db8::1"), Ok(Some("2001:db8::1/128".into())));
        assert!(read("office").is_err());
        assert_eq!((port("5432"), port("53/udp")), (Ok((Protocol::Tcp, 5432)), Ok((Protocol::Udp, 53))));
        assert!(["0", "x", "80/icmp", "80-90"].iter().all(|text| port(text).is_err()));
    }
}
