//! The networks of the cluster and of one node.

use std::collections::{BTreeMap, BTreeSet};

use api::network::ListRequest;
use model::{Timestamp, compose_label};
use serde::Serialize;

use super::per_node;
use super::rows::millis;
use crate::app::App;
use crate::cluster::Snapshot;
use crate::error::Result;

/// A network, and what is attached to it.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct NetworkRow {
    id: String,
    name: String,
    driver: String,
    /// The stack or project.
    stack: Option<String>,
    subnets: Vec<String>,
    internal: bool,
    attachable: bool,
    config_from: Option<String>,
    services: BTreeSet<String>,
    containers: BTreeSet<Attached>,
    created_at: Option<i64>,
}

/// A running container. The tasks on a cluster network are listed as their services instead.
#[derive(Serialize, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Attached {
    name: String,
    /// The ID of the container's node.
    node: String,
}

/// Lists the networks that the managers allocate.
pub fn cluster(snapshot: &Snapshot) -> Result<Vec<NetworkRow>> {
    let mut services = BTreeMap::<&str, BTreeSet<String>>::new();
    for service in snapshot.require()?.services() {
        for attachment in service.spec.network.attachments().iter().filter(|attachment| !attachment.local) {
            services.entry(&attachment.network).or_default().insert(service.spec.name.clone());
        }
    }

    let mut containers = BTreeMap::<_, BTreeSet<Attached>>::new();
    for node in snapshot.nodes() {
        for endpoint in &node.description.attached {
            let attached =
                endpoint.names.first().map(|name| Attached { name: name.clone(), node: node.id.to_string() });
            containers.entry(endpoint.network).or_default().extend(attached);
        }
    }

    // As in `orca network ls`, the managers' `bridge` network is left out, because each node has a local one.
    let rows = snapshot.networks().filter(|network| network.spec.name != "bridge").map(|network| NetworkRow {
        id: network.id.to_string(),
        name: network.spec.name.clone(),
        driver: network.spec.driver.clone(),
        stack: network.spec.owning_stack().map(str::to_owned),
        subnets: network.subnets.iter().map(ToString::to_string).collect(),
        internal: network.spec.internal,
        attachable: network.spec.attachable,
        config_from: network.spec.config_from.clone(),
        services: services.remove(network.spec.name.as_str()).unwrap_or_default(),
        containers: containers.remove(&network.id).unwrap_or_default(),
        created_at: millis(network.meta.created_at),
    });
    Ok(rows.collect())
}

/// Lists the networks that exist only on one node.
pub async fn local(app: App, node: String) -> Result<Vec<NetworkRow>> {
    let mut client = per_node::connect(&app, &node)?;
    let networks = client.networks.list_networks(ListRequest {}).await?.into_inner().networks;
    let rows = networks.into_iter().filter(|network| network.stack.is_none()).filter_map(|network| {
        let mut local = network.network?;
        let endpoints = network.endpoints.into_iter();
        Some(NetworkRow {
            id: local.id,
            name: local.name,
            driver: network.driver,
            stack: local.labels.remove(compose_label::PROJECT),
            subnets: local.pools.into_iter().map(|pool| pool.subnet).collect(),
            internal: local.internal,
            attachable: local.attachable,
            config_from: local.config_from,
            services: BTreeSet::new(),
            containers: endpoints.map(|endpoint| Attached { name: endpoint.name, node: node.clone() }).collect(),
            created_at: millis(Timestamp(local.created_at)),
        })
    });
    Ok(rows.collect())
}
