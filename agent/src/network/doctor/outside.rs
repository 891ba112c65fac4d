//! The checks of published ports and of the proxy's ports, along the way that another machine takes.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;

use model::Protocol;
use net::nft::{self, ForwardPolicy, ForwardRules, InputRules};
use net::plan::{NodePlan, is_public};
use net::{HostPort, OutsideClient};

use super::{Finding, MAX_PROBED_TASKS, PROBE_TIMEOUT};

const HOP: &str = "outside";

/// What happened to a client of one port.
#[derive(Debug)]
enum Outcome {
    ClosedByInputRules,
    /// The input rules accept the port. A UDP port is not tested further.
    Admitted,
    Connected(io::Result<()>),
}

/// What the host's firewall says about other clients than the one that was tried.
struct Firewall<'a> {
    policy: &'a ForwardPolicy,
    input: InputRules,
    uplink: &'a str,
}

/// Tests the ports of `plan` that have a backend, and that `orca firewall` leaves open to every client. Blocks.
pub(super) fn check_ports(plan: &NodePlan, policy: &ForwardPolicy) -> Vec<Finding> {
    if let Some(conflict) = policy.forward_rules.conflict()
        && plan.ports.iter().any(|port| is_public(port.host_ip))
    {
        return vec![Finding::broken(HOP, "", format!("published ports are closed: {conflict}"), conflict.remedy())];
    }

    try_ports(plan, policy).unwrap_or_else(|error| {
        vec![Finding::broken(HOP, "", format!("cannot test the published ports: {error}"), "run this command again")]
    })
}

fn try_ports(plan: &NodePlan, policy: &ForwardPolicy) -> Result<Vec<Finding>, net::Error> {
    let served =
        plan.ports.iter().filter(|port| is_public(port.host_ip) && port.backends.iter().any(SocketAddr::is_ipv4));
    let proxy = plan.proxy.iter().flat_map(|proxy| &proxy.ports).map(|port| (Protocol::Tcp, None, *port));
    let ports: Vec<_> = proxy.chain(served.map(|port| (port.protocol, port.host_ip, port.published))).collect();
    if ports.is_empty() {
        return Ok(Vec::new());
    }
    let Some(client) = OutsideClient::attach(&plan.node_key)? else { return Ok(Vec::new()) };

    let open = ports.into_iter().filter(|(protocol, _, port)| plan.firewall.allows(client.address, (*protocol, *port)));
    let targets = open.filter_map(|(protocol, host_ip, port)| client.target(protocol, host_ip, port));
    let targets: Vec<HostPort> = Vec::from_iter(targets.take(MAX_PROBED_TASKS).collect::<BTreeSet<_>>());

    let closed = client.closed_by_input_rules(&targets)?;
    let (tcp, others): (Vec<HostPort>, Vec<_>) =
        targets.into_iter().partition(|port| port.0 == Protocol::Tcp && !closed.contains(port));
    let addresses: Vec<SocketAddr> = tcp.iter().map(|(_, address)| *address).collect();
    let connected = client.connect(&addresses, PROBE_TIMEOUT)?.into_iter().map(Outcome::Connected);
    let untested = |port| (port, if closed.contains(&port) { Outcome::ClosedByInputRules } else { Outcome::Admitted });

    let uplink = &client.uplink.name;
    let firewall = Firewall { policy, input: nft::input_rules(&plan.node_key)?, uplink };
    let outcomes = tcp.into_iter().zip(connected).chain(others.into_iter().map(untested));
    let mut findings: Vec<Finding> = outcomes.map(|(port, outcome)| judge(port, &outcome, &firewall)).collect();
    if !client.is_uplink_forwarding() {
        let advice =
            format!("run `sysctl net/ipv4/conf/{uplink}/forwarding=1`, and remove the setting that turns it off");
        findings.push(Finding::broken(HOP, "", format!("{uplink} forwards no packets to containers"), advice));
    }
    Ok(findings)
}

/// Reports a port as broken, unless the administrator has written a rule that explains the outcome.
fn judge((protocol, address): HostPort, outcome: &Outcome, firewall: &Firewall<'_>) -> Finding {
    let number = address.port();
    let port = format!("{number}/{protocol}");
    let forward_rules = &firewall.policy.forward_rules;
    match outcome {
        // A rule for the uplink does not match this client.
        Outcome::Connected(Ok(())) | Outcome::Admitted
            if matches!(forward_rules, ForwardRules::ReplacesInputRules(_)) =>
        {
            Finding::ok(HOP, port, "the host's forward rules decide who can connect")
        }
        Outcome::Connected(Ok(())) => Finding::ok(HOP, port, format!("other machines can connect to {address}")),
        Outcome::Admitted => Finding::ok(HOP, port, "the host's firewall admits other machines"),
        Outcome::Connected(Err(_)) if *forward_rules != ForwardRules::Open => {
            Finding::ok(HOP, port, "an unknown client cannot connect; the host's forward rules decide who can")
        }
        Outcome::Connected(Err(error)) => {
            let advice = "check the other findings for the port's containers, and the host's forward rules";
            Finding::broken(HOP, port, format!("other machines cannot connect to {address}: {error}"), advice)
        }
        Outcome::ClosedByInputRules => {
            let has_rule = firewall.policy.default_deny_input.is_empty()
                || firewall.input.name_port(number)
                || firewall.input.name_interface(firewall.uplink);
            if has_rule {
                return Finding::ok(HOP, port, "an unknown client cannot connect; the host's firewall decides who can");
            }

            let advice = format!(
                "allow it, for example with `ufw allow {port}` or `firewall-cmd --add-port={port}`; if it is meant for some clients only, run `orca firewall allow SUBNET --port {port}`"
            );
            Finding::broken(HOP, port, "the host's firewall closes the port to other machines", advice)
        }
    }
}
