//! `orca swarm ca`.

use std::time::Duration;

use api::control::UpdateClusterRequest;
use docker_types::convert::nanos;
use model::{Cluster, Node, NodeState, RootCa};

use super::external_ca::{ExternalCa, rotation_request};
use super::update::update_cluster;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// Interval between checks of a rotation's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Arguments of `orca swarm ca`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Rotate the swarm CA and issue new certificates to all nodes, without downtime
    #[arg(long)]
    rotate: bool,
    /// Return without waiting for the rotation to finish
    #[arg(short, long, requires = "rotate")]
    detach: bool,
    /// Hide the progress
    #[arg(short, long, requires = "rotate")]
    quiet: bool,
    /// How long node certificates are valid, such as 2160h
    #[arg(long, value_name = "DURATION", value_parser = model::duration::parse, requires = "rotate")]
    cert_expiry: Option<Duration>,
    /// Rotate to an external CA that holds its own key: protocol=cfssl,url=https://…,cacert=FILE
    #[arg(long, value_name = "KEY=VALUE,…", requires = "rotate")]
    external_ca: Option<ExternalCa>,
}

/// Prints the root CA certificate. With `--rotate`, rotates the CA first and prints the new certificate.
pub async fn run(host: &DaemonTarget, args: Args) -> Result<()> {
    let mut client = Client::connect(host).await?;
    if !args.rotate {
        return format::write(&fetch_ca_and_nodes(&mut client).await?.0.ca);
    }

    if let Some(expiry) = args.cert_expiry {
        let request =
            UpdateClusterRequest { certificate_expiry: Some(nanos(expiry)), ..UpdateClusterRequest::default() };
        update_cluster(&mut client, request).await?;
    }

    client::swarm::rotate_ca(&mut client, rotation_request(args.external_ca.as_ref())?).await?;
    if args.detach {
        return Ok(());
    }
    format::write(&wait_for_rotation(&mut client, args.quiet).await?)
}

/// Waits until every node has a certificate from the new CA. Returns the certificate of that CA.
pub async fn wait_for_rotation(client: &mut Client, quiet: bool) -> Result<String> {
    let mut reported = String::new();
    loop {
        let (identity, nodes) = fetch_ca_and_nodes(client).await?;
        let Some(next) = &identity.next else { return Ok(identity.ca) };
        let digest = api::identity::digest_of_pem(&next.ca)?;
        let missing = pending_nodes(&nodes, &digest);
        if !quiet && missing != reported && !missing.is_empty() {
            eprintln!("waiting for these nodes to get a certificate from the new CA: {missing}");
            reported = missing;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn fetch_ca_and_nodes(client: &mut Client) -> Result<(RootCa, Vec<Node>)> {
    let reply = client.control.cluster_with_all_nodes().await?;
    let cluster = reply.cluster.map(Cluster::try_from).transpose()?;
    let identity = cluster.and_then(|cluster| cluster.identity).ok_or(Error::NotInCluster)?;
    let nodes: Result<Vec<Node>, api::Error> = reply.nodes.into_iter().map(Node::try_from).collect();
    Ok((identity, nodes?))
}

/// Lists the nodes that have no certificate from the new CA yet, with a hint for each node that is not ready.
fn pending_nodes(nodes: &[Node], digest: &[u8]) -> String {
    let pending = nodes.iter().filter(|node| !node.key.is_empty() && node.description.authority != digest);
    let named = |node: &Node| match (node.state, node.name()) {
        (NodeState::Ready, name) => name,
        (NodeState::Down, name) => format!("{name} (down: start it, or remove it with `orca node rm {name}`)"),
        (NodeState::Unknown, name) => format!(
            "{name} (no heartbeat since it started to join: if the join was interrupted, remove it with `orca node rm --force {name}`)"
        ),
    };
    let mut names: Vec<String> = pending.map(named).collect();
    names.sort();
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use model::{Meta, NodeDescription, NodeId};

    use super::*;

    #[test]
    fn rotation_lists_pending_nodes_with_removal_hint() {
        let node = |number, hostname: &str, authority: u8, state| {
            let description =
                NodeDescription { hostname: hostname.into(), authority: vec![authority], ..NodeDescription::default() };
            let node = Node::new(NodeId::from_random(number), Meta::default(), description, state);
            Node { key: vec![1], ..node }
        };

        let half_joined = node(1, "", 0, NodeState::Unknown);
        let remove = format!("`orca node rm --force {}`", half_joined.id);
        let nodes = [node(2, "web1", 2, NodeState::Ready), node(3, "web2", 1, NodeState::Ready), half_joined];
        let missing = pending_nodes(&nodes, &[2]);
        assert!(missing.contains("web2"), "{missing}");
        assert!(missing.contains(&remove), "{missing}");
        assert!(!missing.contains("web1"), "{missing}");
    }
}
