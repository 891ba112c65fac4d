//! `/nodes`.

use api::control::{RemoveNodeRequest, UpdateNodeRequest};
use docker_types::types::{Node, NodeSpec};
use docker_types::{convert, parse, select};

use super::state::{self, Members, rejected};
use crate::http::{Engine, Json, Name, Query, Result};

fn describe(members: &Members, node: &model::Node) -> Node {
    let mut shown = convert::node(node, &members.nodes, &members.leader, &members.unreachable);
    if let Some(root) = &members.cluster.identity {
        shown.description.tls_info = convert::node_tls_info(root, node);
    }
    shown
}

pub async fn list(mut engine: Engine, query: Query) -> Result<Json<Vec<Node>>> {
    let filters = query.filters(&["id", "label", "membership", "name", "node.label", "role"])?;
    filters.check_values("role", &["worker", "manager"])?;
    filters.check_values("membership", &["accepted", "pending"])?;
    let members = state::members(&mut engine).await?;
    let found = members.nodes.iter().filter(|node| select::node_matches(&filters, node));
    Ok(Json(found.map(|node| describe(&members, node)).collect()))
}

pub async fn inspect(mut engine: Engine, Name(name): Name) -> Result<Json<Node>> {
    let members = state::members(&mut engine).await?;
    Ok(Json(describe(&members, select::node(&members.nodes, &name)?)))
}

pub async fn update(mut engine: Engine, Name(name): Name, query: Query, Json(given): Json<NodeSpec>) -> Result<()> {
    let node = select::node(&state::members_named(&mut engine, vec![name.clone()]).await?.nodes, &name)?.id.to_string();
    let expected_version = state::expected_version(&query, "node")?;
    let spec = Some(parse::swarm::node_spec(given)?.into());
    client::swarm::update_node(&mut engine, UpdateNodeRequest { node, spec, expected_version })
        .await
        .map(drop)
        .map_err(rejected)
}

pub async fn remove(mut engine: Engine, Name(name): Name, query: Query) -> Result<()> {
    let node = select::node(&state::members_named(&mut engine, vec![name.clone()]).await?.nodes, &name)?.id.to_string();
    // Docker's clients cannot accept data loss, so `force` leaves the node's slots waiting for their volumes.
    let force = query.flag("force");
    let request = RemoveNodeRequest { node, force, keep_volumes: force, accept_data_loss: false };
    client::swarm::remove_node(&mut engine, request).await.map(drop).map_err(rejected)
}
