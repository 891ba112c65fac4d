//! The list of nodes, and the details of one node.

use std::collections::BTreeMap;

use serde::Serialize;

use super::rows::{NodeSummary, TaskRow, millis};
use crate::cluster::Snapshot;
use crate::error::{ApiError, Result};

/// A node and the labels that admins gave it.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct NodeRow {
    #[serde(flatten)]
    summary: NodeSummary,
    labels: BTreeMap<String, String>,
}

/// A node with its tasks, including those that are kept as history.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct NodeDetail {
    node: NodeRow,
    platform: String,
    joined_at: Option<i64>,
    engine_labels: BTreeMap<String, String>,
    /// The generic resources that the node advertises, as a count per kind.
    generic: BTreeMap<String, u64>,
    volumes: usize,
    tasks: Vec<TaskRow>,
}

fn row(snapshot: &Snapshot, node: &model::Node) -> NodeRow {
    NodeRow { summary: NodeSummary::new(snapshot, node), labels: node.spec.labels.clone() }
}

/// Lists all nodes.
pub fn list(snapshot: &Snapshot) -> Result<Vec<NodeRow>> {
    Ok(snapshot.require()?.nodes().map(|node| row(snapshot, node)).collect())
}

/// Describes the node with this ID or hostname.
pub fn detail(snapshot: &Snapshot, id: &str) -> Result<NodeDetail> {
    let node = snapshot.require()?.find_node(id).ok_or_else(|| ApiError::not_found(format!("no such node: {id}")))?;
    let description = &node.description;
    Ok(NodeDetail {
        node: row(snapshot, node),
        platform: format!("{}/{}", description.os, description.architecture),
        joined_at: millis(node.meta.created_at),
        engine_labels: description.labels.clone(),
        generic: description.generic.clone(),
        volumes: description.volumes.len(),
        tasks: snapshot.tasks_on(node.id).map(|task| TaskRow::new(snapshot, task)).collect(),
    })
}
