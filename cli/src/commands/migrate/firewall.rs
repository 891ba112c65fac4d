//! Finds out whether the host's firewall would treat the containers differently under Orca than under Docker.

use std::collections::BTreeSet;

use api::node::GetNodeRequest;
use daemon::host_check::firewall_remedy;
use migrate::{Plan, PublishedPort};
use model::NodeId;
use net::plan::{NodeKey, is_public};
use net::{HostPort, OutsideClient, nft};

use super::DockerArgs;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};

/// Returns what the user must resolve in the host's firewall before the migration.
pub async fn blockers(host: &DaemonTarget, plan: &Plan, args: &DockerArgs) -> Result<Vec<String>> {
    let mut client = Client::connect(host).await?;
    let node = client.node.get_node(GetNodeRequest {}).await?.into_inner();
    let id = node.local_id.parse().map_err(|_| Error::Protocol("the daemon reported an invalid node ID".into()))?;
    let key = NodeKey::from_node_id(id);
    let failed = |error: net::Error| Error::Local { action: "check the host's firewall", reason: error.to_string() };
    let policy = nft::inspect_firewall(&key).map_err(failed)?;

    let devices = key.device_prefix();
    let cut_off = |chain: &String| {
        let remedy = firewall_remedy(chain, &devices);
        format!("The firewall chain {chain} would cut off the containers. To allow interfaces {devices}*, {remedy}.")
    };
    let mut blockers: Vec<String> = policy.blocking.iter().map(cut_off).collect();

    let public: Vec<&PublishedPort> = plan.ports.iter().filter(|port| is_public(Some(port.address.ip()))).collect();
    if let Some(conflict) = policy.forward_rules.conflict().filter(|_| !public.is_empty()) {
        blockers.push(format!("The firewall would close all published ports: {conflict}; {}.", conflict.remedy()));
    }
    if args.ignore_firewall {
        return Ok(blockers);
    }

    let rules = Vec::from_iter(migrate::docker_user_rules());
    if !rules.is_empty() {
        blockers.push(format!(
            "The DOCKER-USER chain also applies to Orca's containers, but they get other interfaces and addresses. \
             Replace each of these rules that names one, and add --ignore-firewall:\n    {}",
            rules.join("\n    ")
        ));
    }

    let redirections = Vec::from_iter(migrate::redirecting_rules(&public.iter().map(|it| it.address.port()).collect()));
    if !redirections.is_empty() {
        blockers.push(format!(
            "These rules redirect to a published port, which does not work with Orca. Publish the original port instead, \
             and delete the rule:\n    {}",
            redirections.join("\n    ")
        ));
    }

    let accepted = nft::input_rules(&key).map_err(failed)?.accepted_docker_networks(&plan.replaced_subnets);
    if !accepted.is_empty() {
        blockers.push(format!(
            "The host's firewall lets containers reach the host from {}, but they get other interfaces and addresses. \
             Allow the interfaces {devices}+ in the same way, and add --ignore-firewall.",
            Vec::from_iter(accepted).join(", ")
        ));
    }
    if policy.filters_input && !public.is_empty() {
        blockers.extend(check_input_rules(&public).map_err(failed)?);
    }
    Ok(blockers)
}

/// Returns a blocker unless the host's input rules admit every client to every port.
fn check_input_rules(ports: &[&PublishedPort]) -> Result<Option<String>, net::Error> {
    // `network doctor` may use the names of the node's own key at the same time.
    let key = NodeKey::from_node_id(NodeId::from_random(0));
    let Some(client) = OutsideClient::attach(&key)? else {
        return Ok(Some(unverified("the host has no IPv4 address", ports)));
    };
    let target = |port: &PublishedPort| client.target(port.protocol, Some(port.address.ip()), port.address.port());
    let targets: BTreeSet<HostPort> = ports.iter().filter_map(|port| target(port)).collect();
    let closed = client.closed_by_input_rules(&Vec::from_iter(targets))?;

    if nft::input_rules(&key)?.name_interface(&client.uplink.name) {
        return Ok(Some(unverified(&format!("they name the interface {}", client.uplink.name), ports)));
    }

    let closed: Vec<_> =
        ports.iter().copied().filter(|port| target(port).is_some_and(|it| closed.contains(&it))).collect();
    Ok(closed.first().map(|first| {
        let example = format!("{}/{}", first.address.port(), first.protocol);
        format!(
            "Docker bypasses the host's firewall, and Orca does not. Allow these ports, for example with `ufw allow \
             {example}`, or add --ignore-firewall if not everyone should reach them:{}",
            list(&closed)
        )
    }))
}

fn unverified(reason: &str, ports: &[&PublishedPort]) -> String {
    format!(
        "Docker bypasses the host's firewall, and Orca does not. Its rules cannot be tested, because {reason}. Make \
         sure that they allow these ports, and add --ignore-firewall:{}",
        list(ports)
    )
}

/// Lists each port once, although Docker reports it for both address families.
fn list(ports: &[&PublishedPort]) -> String {
    let unique: BTreeSet<_> = ports.iter().map(|port| (port.address.port(), port.protocol, &port.container)).collect();
    let lines = unique.into_iter().map(|(port, protocol, container)| format!("\n    {port}/{protocol} of {container}"));
    lines.collect()
}
