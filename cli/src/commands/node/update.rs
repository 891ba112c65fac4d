//! `orca node update`.

use client::nodes::{update_spec, wait_for_role};
use model::{Availability, Node, NodeRole};

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;
use crate::output::reporter::Lines;

/// Arguments of `orca node update`.
#[derive(Debug, clap::Args)]
pub struct UpdateArgs {
    /// Node's availability: active (accept new tasks), pause (keep existing tasks only), drain (move tasks to
    /// other nodes)
    #[arg(long, value_name = "WORD")]
    availability: Option<Availability>,
    /// Set a label on the node
    #[arg(long, value_name = "KEY=VALUE")]
    label_add: Vec<String>,
    /// Remove a node label
    #[arg(long, value_name = "KEY")]
    label_rm: Vec<String>,
    /// Give the node only the services that select it by name, address or label
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    reserved: Option<bool>,
    /// New role: worker or manager
    #[arg(long, value_name = "ROLE")]
    role: Option<NodeRole>,
    /// Node ID, hostname, or self
    node: String,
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
    let node = super::fetch_one(&mut client, &args.node).await?;
    if let Some(missing) = args.label_rm.iter().find(|key| !node.spec.labels.contains_key(*key)) {
        let reason = "the node has no such label".into();
        return Err(Error::Flag { flag: "--label-rm", value: missing.clone(), reason });
    }

    let edit = |node: &Node| {
        let mut spec = node.spec.clone();
        spec.availability = args.availability.unwrap_or(spec.availability);
        spec.role = args.role.unwrap_or(spec.role);
        spec.labels.retain(|key, _| !args.label_rm.contains(key));
        spec.labels.extend(added.iter().cloned());
        match args.reserved {
            Some(true) => drop(spec.labels.insert(Node::RESERVED_LABEL.into(), "true".into())),
            Some(false) => drop(spec.labels.remove(Node::RESERVED_LABEL)),
            None => {}
        }
        Some(spec)
    };

    update_spec(&mut client, node.id, edit, &Lines).await?;
    if let Some(role) = args.role {
        wait_for_role(&mut client, &node, role, &Lines).await?;
    }
    format::write(&format!("{}\n", args.node))
}
