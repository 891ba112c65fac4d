//! `orca node update`.

use client::{ConflictRetries, swarm};
use model::{Availability, Node, NodeRole, NodeSpec};

use super::ClusterNodes;
use super::role::wait_for_role;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::{format, options};

/// Arguments of `orca node update`.
#[derive(Debug, clap::Args)]
pub struct UpdateArgs {
    /// Availability of the node: active (accept new tasks), pause (keep existing tasks only), drain (move tasks to
    /// other nodes)
    #[arg(long, value_name = "WORD")]
    availability: Option<Availability>,
    /// Add or update a node label
    #[arg(long, value_name = "KEY=VALUE")]
    label_add: Vec<String>,
    /// Remove a node label
    #[arg(long, value_name = "KEY")]
    label_rm: Vec<String>,
    /// Role of the node: worker or manager
    #[arg(long, value_name = "ROLE")]
    role: Option<NodeRole>,
    /// Node ID, hostname, or self
    node: String,
}

/// Updates a node's spec to the one that `edit` returns, and retries on a version conflict. If `edit` returns `None`,
/// changes nothing and returns `false`.
pub async fn update_spec(client: &mut Client, name: &str, edit: impl Fn(&Node) -> Option<NodeSpec>) -> Result<bool> {
    let mut retries = ConflictRetries::default();
    loop {
        let nodes = ClusterNodes::fetch_named(client, &[name.to_owned()]).await?;
        let node = nodes.find(name)?;
        let Some(spec) = edit(node) else { return Ok(false) };

        match swarm::update_node(client, swarm::node_request(node, spec)).await {
            Ok(warnings) => {
                warnings.iter().for_each(|warning| options::warn(warning));
                return Ok(true);
            }
            Err(status) if retries.should_retry(&status) => {}
            Err(status) => return Err(status.into()),
        }
    }
}

/// Updates the availability, labels and role of a node.
pub async fn update(host: &DaemonTarget, args: UpdateArgs) -> Result<()> {
    let mut added = Vec::new();
    for label in &args.label_add {
        let (key, value) = label.split_once('=').unwrap_or((label, ""));
        if key.is_empty() {
            let reason = "expected KEY=VALUE".into();
            return Err(Error::Flag { flag: "--label-add", value: label.clone(), reason });
        }
        added.push((key.to_owned(), value.to_owned()));
    }

    let mut client = Client::connect(host).await?;
    if !args.label_rm.is_empty() {
        let nodes = ClusterNodes::fetch(&mut client).await?;
        let node = nodes.find(&args.node)?;
        if let Some(missing) = args.label_rm.iter().find(|key| !node.spec.labels.contains_key(*key)) {
            let reason = "the node has no such label".into();
            return Err(Error::Flag { flag: "--label-rm", value: missing.clone(), reason });
        }
    }

    let edit = |node: &Node| {
        let mut spec = node.spec.clone();
        spec.availability = args.availability.unwrap_or(spec.availability);
        spec.role = args.role.unwrap_or(spec.role);
        spec.labels.retain(|key, _| !args.label_rm.contains(key));
        spec.labels.extend(added.iter().cloned());
        Some(spec)
    };

    update_spec(&mut client, &args.node, edit).await?;
    if let Some(role) = args.role {
        wait_for_role(&mut client, &args.node, role).await;
    }
    format::write(&format!("{}\n", args.node))
}
