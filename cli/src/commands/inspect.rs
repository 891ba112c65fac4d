//! `orca inspect`: looks up objects of any type by name or ID.

use api::swarm::GetSwarmRequest;
use api::types::NodeRole;
use clap::Args;
use client::containers::Describer;
use serde_json::Value as Json;

use crate::client::{Client, DaemonTarget};
use crate::commands::{container, image, network, node, secret, service, volume};
use crate::error::{Error, Result};
use crate::output::format::print_all;

/// Arguments of `orca inspect`.
#[derive(Debug, Args)]
pub struct InspectArgs {
    /// Format output as json or with a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Include the disk usage of containers
    #[arg(short, long)]
    size: bool,
    /// Look only for this kind of object: container, image, network, volume, service, task, node, secret, config
    #[arg(long = "type", value_name = "KIND")]
    kind: Option<String>,
    /// Names or IDs
    #[arg(required = true)]
    names: Vec<String>,
}

/// The object types that every node has, in search order.
const LOCAL_KINDS: [&str; 4] = ["container", "image", "network", "volume"];

/// The object types that managers store. They are searched after the local types.
const CLUSTER_KINDS: [&str; 5] = ["service", "task", NODE, "secret", "config"];

/// The `node` object type. It is the only cluster object type that does not exist on a standalone node.
const NODE: &str = "node";

/// Prints a JSON array with one object per name. Reports unknown names on stderr.
pub async fn inspect(host: &DaemonTarget, args: InspectArgs) -> Result<()> {
    let kind = args.kind.as_deref().filter(|kind| !kind.is_empty()).map(parse_kind).transpose()?;
    let mut client = Client::connect(host).await?;
    let mut local = Describer::default();
    print_all(args.format.as_deref(), &args.names, async |name| match kind {
        Some(kind) => find(&mut client, &mut local, kind, name, &args).await,
        None => search(&mut client, &mut local, name, &args).await,
    })
    .await
}

fn parse_kind(name: &str) -> Result<&'static str> {
    let mut kinds = LOCAL_KINDS.into_iter().chain(CLUSTER_KINDS);
    kinds.find(|kind| *kind == name).ok_or_else(|| {
        let plugins = if name == "plugin" { "Orca does not support managed plugins; " } else { "" };
        let reason = format!("{plugins}expected one of {}, {}", LOCAL_KINDS.join(", "), CLUSTER_KINDS.join(", "));
        Error::Flag { flag: "--type", value: name.to_owned(), reason }
    })
}

/// Returns the cluster object types that can be queried on this node. A worker has none.
async fn available_cluster_kinds(client: &mut Client) -> Result<Vec<&'static str>> {
    let swarm = client.swarm.get_swarm(GetSwarmRequest {}).await?.into_inner();
    let is_standalone = swarm.cluster.is_empty();
    let is_manager = swarm.role == i32::from(NodeRole::Manager) && !swarm.locked;
    Ok(CLUSTER_KINDS.into_iter().filter(|kind| if is_standalone { *kind != NODE } else { is_manager }).collect())
}

/// Returns the first object of any type that has this name.
async fn search(client: &mut Client, local: &mut Describer, name: &str, args: &InspectArgs) -> Result<Json> {
    let mut missing = Error::NotFound { kind: "object", name: name.to_owned() };
    for kind in LOCAL_KINDS {
        match find(client, local, kind, name, args).await {
            Err(Error::NotFound { .. }) => {}
            Ok(container) if kind == "container" && matched_by_task_id(&container, name) => {}
            // Keep searching and report this error only if nothing else matches. The container's node may be down while
            // the managers still know its task.
            Err(error) if kind == "container" => missing = error,
            found => return found,
        }
    }

    for kind in available_cluster_kinds(client).await? {
        match find(client, local, kind, name, args).await {
            Err(Error::NotFound { .. }) => {}
            found => return found,
        }
    }
    Err(missing)
}

/// Returns whether `name` matched the container only as the ID of its task. If so, `inspect` shows the task instead of
/// the container.
fn matched_by_task_id(container: &Json, name: &str) -> bool {
    let text = |key: &str| container[key].as_str().unwrap_or_default();
    let is_named = text("Name").trim_start_matches('/') == name.trim_start_matches('/');
    // The forms `SERVICE.SLOT` and, for a link, `CONTAINER/ALIAS` name the container rather than the task.
    !is_named && !text("Id").starts_with(name) && !name.contains(['.', '/'])
}

/// Looks up an object of the type `kind`, such as `"image"`, and returns its Docker inspect object.
async fn find(
    client: &mut Client,
    local: &mut Describer,
    kind: &'static str,
    name: &str,
    args: &InspectArgs,
) -> Result<Json> {
    let found = match kind {
        "container" => container::inspect::find(client, local, name, args.size).await,
        "image" => image::find(client, name).await,
        "network" => network::find(client, name).await,
        "volume" => volume::find(client, name).await,
        "service" => service::inspect::find(client, name).await,
        "task" => service::inspect::find_task(client, name).await,
        NODE => node::inspect::find(client, name).await,
        "secret" => secret::inspect::find(client, secret::Kind::Secret, name).await,
        _ => secret::inspect::find(client, secret::Kind::Config, name).await,
    };
    if args.size && kind != "container" && found.is_ok() {
        eprintln!("WARNING: --size ignored for {kind}");
    }

    match found {
        Err(Error::Daemon { missing: true, .. }) => Err(Error::NotFound { kind, name: name.to_owned() }),
        found => found,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn task_id_resolves_to_task_not_container() {
        let container = json!({ "Id": "0a1b2c", "Name": "/web.1" });
        for name in ["0a1", "web.1", "/web.1", "shop_web.1.x5k"] {
            assert!(!matched_by_task_id(&container, name), "{name}");
        }
        assert!(matched_by_task_id(&container, "x5k"));
    }

    #[test]
    fn plugin_type_is_rejected_with_hint() {
        assert_eq!(parse_kind("secret").unwrap(), "secret");
        let error = parse_kind("plugin").unwrap_err().to_string();
        assert!(error.contains("Orca does not support managed plugins"), "{error}");
        assert!(error.contains("volume, service, task, node"), "{error}");
    }
}
