//! `orca node retire`.

use client::retire::{self, Obstacle, Plan, Request};
use docker_types::select::LookupError;
use model::{Node, NodeId};

use super::addresses::{self, Addresses};
use crate::client::{Client, DaemonTarget};
use crate::context::ConnectionOptions;
use crate::context::store::Store;
use crate::error::{Error, Result};
use crate::output::reporter::Lines;
use crate::output::{format, prompt};

/// The shortest ID prefix that selects a node. A repeated command must not take a hostname for another node's prefix.
const PREFIX_MIN: usize = 8;

/// Arguments of `orca node retire`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Continue without the data that cannot move, which the plan lists
    #[arg(long)]
    accept_data_loss: bool,
    /// Address of this server or of a remaining manager, if the context lacks it, such as ssh://USER@HOST (repeatable)
    #[arg(long = "address", value_name = "ADDRESS")]
    addresses: Vec<String>,
    /// Confirm that the server is switched off, so that standby copies can replace its volumes
    #[arg(long)]
    node_is_off: bool,
    /// Skip the confirmation
    #[arg(short, long)]
    yes: bool,
    /// Hostname or node ID
    node: String,
}

/// Shows the plan for a server's retirement, asks for confirmation, and carries it out.
pub async fn retire(choice: &ConnectionOptions, host: &DaemonTarget, args: Args) -> Result<()> {
    let mut client = addresses::connect_to_manager(host, &args.addresses).await?;
    let nodes = super::ClusterNodes::fetch(&mut client).await?.nodes;
    let node = find(&nodes, &args.node)?;

    let store = Store::open(choice.config.clone());
    let addresses = Addresses::collect(host, &mut client, &args.addresses).await?;
    let server = match node.filter(|node| node.state != model::NodeState::Down) {
        Some(node) => addresses.connect(&client, node.id).await.ok(),
        None => None,
    };

    let Some(node) = node else {
        if !retire::was_removed(&mut client, &args.node).await? {
            return Err(Error::NotFound { kind: "node", name: args.node });
        }
        addresses.save(&store, &nodes, None, client.address())?;
        return format::write(&format!("Node {} has already been removed.\n", args.node));
    };
    let request = Request {
        node: node.id,
        addressed: addresses.nodes().filter(|id| *id != node.id || server.is_some()).collect(),
        accepts_data_loss: args.accept_data_loss,
        is_node_off: args.node_is_off,
    };

    let unchanged = |error: retire::Error| Error::CheckFailed(format!("{error}\nNothing was changed."));
    let plan = retire::check(&mut client, &request).await.map_err(unchanged)?;
    let plan = plan.ok_or_else(|| Error::NotFound { kind: "node", name: args.node.clone() })?;
    let mut contact = connect_to_contact(&addresses, &client, plan.contact).await?;
    confirm(&plan, args.yes)?;

    let incomplete = |error: retire::Error| Error::Incomplete(format!("{error}\nRepeat the command to continue."));
    retire::promote(&mut client, &plan, &Lines).await.map_err(incomplete)?;
    addresses.save(&store, &contact.control.nodes().await?, Some(node.id), contact.address())?;

    let server = server.as_deref().cloned();
    Box::pin(retire::finish(&mut contact, server, &request, &plan, &Lines)).await.map_err(incomplete)?;
    addresses.save(&store, &contact.control.nodes().await?, None, contact.address())?;
    if node.spec.role == model::NodeRole::Manager {
        format::write("Other contexts and users' bundles that have its address now need that of another manager.\n")?;
    }
    format::write(&format!("Node {} is retired.\n", node.name()))
}

fn find<'a>(nodes: &'a [Node], name: &str) -> Result<Option<&'a Node>> {
    if name == "self" {
        return Err(Error::Usage("name the node: in a repeated command, self would mean another one".into()));
    }

    let is_named = |node: &&Node| {
        node.description.hostname == name || name.len() >= PREFIX_MIN && node.id.to_string().starts_with(name)
    };
    let by_id = nodes.iter().find(|node| node.id.to_string() == name);
    match Vec::from_iter(nodes.iter().filter(is_named))[..] {
        _ if by_id.is_some() => Ok(by_id),
        [] => Ok(None),
        [node] => Ok(Some(node)),
        ref several => Err(LookupError::Ambiguous { kind: "node", name: name.into(), count: several.len() }.into()),
    }
}

async fn connect_to_contact(addresses: &Addresses, client: &Client, contact: Option<NodeId>) -> Result<Client> {
    let contact = contact.ok_or(Error::NotInCluster)?;
    addresses.connect(client, contact).await.map_err(|error| {
        Error::CheckFailed(format!(
            "cannot reach the manager that remains: {error}. Name its address with --address\nNothing was changed."
        ))
    })
}

fn confirm(plan: &Plan, is_confirmed: bool) -> Result<()> {
    let name = plan.node.name();
    let state = if plan.node.state == model::NodeState::Down { ", which is down" } else { "" };
    let mut text = format!("Plan for {name}{state}:\n");
    for (index, step) in plan.steps.iter().enumerate() {
        text += &format!("  {}. {step}\n", index + 1);
    }

    if !plan.losses.is_empty() {
        text += "The cluster continues without this data:\n";
    }
    for Obstacle { subject, problem, .. } in &plan.losses {
        text += &format!("  {subject}: {problem}\n");
    }
    format::write(&text)?;

    if is_confirmed || prompt::confirm(&format!("Retire {name}?"))? {
        return Ok(());
    }
    Err(Error::Declined("the plan was not confirmed; to run without a prompt, add --yes".into()))
}
