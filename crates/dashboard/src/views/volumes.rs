//! The volumes of the cluster and of one node.

use std::collections::BTreeMap;

use api::client::Connection;
use api::node::{ListVolumesRequest, Volume};
use explain::protection::backup_problems;
use explain::volumes::{ClusterVolumes, copy_health, move_health};
use model::{ClusterVolume, MovePhase, Timestamp, VolumeMove, VolumeUser};
use serde::Serialize;

use super::per_node::{self, ask_nodes};
use super::rows::{Health, millis};
use crate::app::App;
use crate::cluster::Snapshot;
use crate::error::Result;

/// The number of sizes that one node may add to the view.
const SIZES_PER_NODE_MAX: usize = 2000;
/// A volume's name is also a file name.
const NAME_BYTES_MAX: usize = 255;

/// The named volumes of all nodes.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Volumes {
    copies: Vec<CopyRow>,
    /// The moves in progress and the recently finished ones, newest first.
    moves: Vec<MoveRow>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
struct CopyRow {
    name: String,
    node_id: String,
    node: String,
    #[cfg_attr(test, ts(as = "crate::test_bindings::Health"))]
    health: Health,
    #[cfg_attr(
        test,
        ts(type = "'available' | 'moving' | 'conflict' | 'missing' | 'disk failed' | 'node down' | 'node removed'")
    )]
    status: &'static str,
    standby: Option<String>,
    standby_problem: Option<String>,
    backed_up_at: Option<i64>,
    has_backup_problem: bool,
    /// The slots whose data this is. `service` is `None` if the service was removed.
    users: Vec<UserRow>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct UserRow {
    /// The slot, such as `shop_db.1`.
    name: String,
    /// `None` if the service was removed. Its slots keep their data.
    service: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct MoveRow {
    id: String,
    volumes: String,
    source: String,
    target: String,
    #[cfg_attr(test, ts(as = "crate::test_bindings::Health"))]
    health: Health,
    #[cfg_attr(test, ts(type = "'moving' | 'complete' | 'cancelled' | 'failed'"))]
    state: &'static str,
    /// The number of the current step, from 1 to 5.
    step: u8,
    /// The progress, or the error of a failed move.
    message: String,
}

/// A volume as its node describes it.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct LocalVolumeRow {
    name: String,
    #[cfg_attr(test, ts(type = "'named' | 'anonymous' | 'mounted'"))]
    kind: &'static str,
    driver: String,
    containers: usize,
    created_at: Option<i64>,
}

/// Lists each copy of a named volume, and the moves between nodes.
pub async fn cluster(app: App) -> Result<Volumes> {
    let snapshot = app.cluster.snapshot();
    let nodes: Vec<_> = snapshot.require()?.nodes().cloned().collect();
    let volumes = ClusterVolumes::fetch_for(&mut app.client(), nodes).await?;
    Ok(Volumes {
        copies: volumes.copies.iter().map(|copy| copy_row(&snapshot, &volumes, copy)).collect(),
        moves: volumes.moves.iter().rev().map(|moving| move_row(&volumes, moving)).collect(),
    })
}

fn copy_row(snapshot: &Snapshot, volumes: &ClusterVolumes, copy: &ClusterVolume) -> CopyRow {
    let user = |user: &VolumeUser| UserRow {
        name: user.to_string(),
        service: snapshot.find_service(&user.service).map(|service| service.spec.name.clone()),
    };
    let repositories = || snapshot.repositories().filter(|it| it.node == copy.node && it.volume == copy.name);
    let (health, status) = copy_health(volumes, copy);

    CopyRow {
        name: copy.name.clone(),
        node_id: copy.node.to_string(),
        node: copy.hostname.clone(),
        health,
        status,
        standby: volumes.standby_of(copy).map(|standby| volumes.describe_standby(standby)),
        standby_problem: volumes.standby_problem(copy).map(str::to_owned),
        backed_up_at: repositories().filter_map(|it| millis(it.last_good()?.at)).max(),
        has_backup_problem: repositories().any(|it| !backup_problems(it, snapshot.now).is_empty()),
        users: volumes.users(copy).map(user).collect(),
    }
}

fn move_row(volumes: &ClusterVolumes, moving: &VolumeMove) -> MoveRow {
    let (health, state, message) = move_health(volumes, moving);
    let step = match moving.phase {
        MovePhase::Copying => 1,
        MovePhase::Stopping => 2,
        MovePhase::Verifying => 3,
        MovePhase::Releasing | MovePhase::Activating | MovePhase::Returning => 4,
        MovePhase::Cleaning | MovePhase::Complete | MovePhase::Failed => 5,
    };

    let [source, target] = [moving.source, moving.target].map(|id| volumes.node_name(id));
    MoveRow { id: moving.id.to_string(), volumes: moving.names(), source, target, health, state, step, message }
}

/// Lists all volumes of one node. Driver options are left out, because they can contain passwords.
pub async fn local(app: App, node: String) -> Result<Vec<LocalVolumeRow>> {
    let mut client = per_node::connect(&app, &node)?;
    let volumes = client.node.list_volumes(ListVolumesRequest::default()).await?.into_inner().volumes;
    let row = |volume: Volume| LocalVolumeRow {
        kind: match (volume.driver == model::LOCAL_DRIVER && volume.options.is_empty(), volume.anonymous) {
            (false, _) => "mounted",
            (true, true) => "anonymous",
            (true, false) => "named",
        },
        name: volume.name,
        driver: volume.driver,
        containers: volume.used_by.len(),
        created_at: millis(Timestamp(volume.created_at)),
    };
    Ok(volumes.into_iter().map(row).collect())
}

/// Returns sizes in bytes, by node ID and volume name. This is a separate view because a node has to read every
/// directory of a volume. Nodes that do not respond in time are omitted.
pub async fn sizes(app: App) -> Result<BTreeMap<String, BTreeMap<String, u64>>> {
    let targets = per_node::targets(&app.cluster.snapshot());
    let (sizes, _) = ask_nodes(&app, targets, |client, _| measure(client)).await;
    Ok(sizes.into_iter().map(|(node, sizes)| (node.id, sizes)).collect())
}

async fn measure(mut client: Connection) -> Result<BTreeMap<String, u64>> {
    let request = ListVolumesRequest { size: true, ..ListVolumesRequest::default() };
    let volumes = client.node.list_volumes(request).await?.into_inner().volumes;
    let valid = volumes.into_iter().filter(|volume| volume.name.len() <= NAME_BYTES_MAX);
    Ok(valid.filter_map(|volume| Some((volume.name, volume.size?))).take(SIZES_PER_NODE_MAX).collect())
}
