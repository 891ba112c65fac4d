//! `orca node rm`.

use api::control::RemoveNodeRequest;

use super::{ClusterNodes, combine_errors};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::{format, options};

/// Arguments of `orca node rm`.
#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// Force remove a node that is still up; it loses access to the swarm
    #[arg(short, long)]
    force: bool,
    /// Remove a node that holds volumes of services; those services start again without that data
    #[arg(long)]
    accept_data_loss: bool,
    /// Remove a node that holds volumes of services; those services wait until the machine joins again
    #[arg(long, conflicts_with = "accept_data_loss")]
    keep_volumes: bool,
    /// Node IDs or hostnames
    #[arg(required = true)]
    nodes: Vec<String>,
}

/// Removes nodes from the cluster.
pub async fn remove(host: &DaemonTarget, args: RemoveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let nodes = ClusterNodes::fetch(&mut client).await?;
    let mut failed = Vec::new();
    for name in &args.nodes {
        let removed = match nodes.find(name) {
            Ok(node) => {
                let request = RemoveNodeRequest {
                    node: node.id.to_string(),
                    force: args.force,
                    accept_data_loss: args.accept_data_loss,
                    keep_volumes: args.keep_volumes,
                };
                let removed = client::swarm::remove_node(&mut client, request).await;
                if removed.is_ok() && args.accept_data_loss {
                    super::warn_of_stale_writers(node);
                }
                removed.map_err(Error::from)
            }
            Err(error) => Err(error),
        };

        match removed {
            Ok(warnings) => {
                warnings.iter().for_each(|warning| options::warn(warning));
                format::write(&format!("{name}\n"))?;
            }
            Err(error) => failed.push(error.to_string()),
        }
    }
    combine_errors(failed)
}
