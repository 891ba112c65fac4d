//! Makes this node the first one of a cluster that is rebuilt from a backup target. It must be blank, or have
//! survived that cluster.
//!
//! Images and local networks come first. Activating the state is the commit point, and the leader does the rest.

use std::sync::Arc;

use agent::managers::SessionStatus;
use api::backup::{RebuildStatus, SavedImage};
use api::chunks::ChunkReader;
use api::network::CreateRequest;
use api::swarm::{RebuildRequest, RestoreHeader};
use api::types::LocalNetwork;
use bytes::Bytes;
use image::Store;
use image::catalog::Writer;
use manager::backups::cluster::format::Backup;
use manager::backups::cluster::{self, SavedCluster};
use manager::backups::recovery;
use manager::server::control::to_status;
use manager::state::State;
use manager::state::rebuild::Rebuild;
use model::SurvivingVolumes;
use oci::{Digest, Reference};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tonic::{Code, Status};

use super::ClusterNode;
use super::recover::live_managers;
use super::survivor::check_no_survivor;
use crate::backup::PREVIEW_NODE;
use crate::error::internal;

impl ClusterNode {
    /// Handles `backup rebuild`. If this cluster is already the result of such a request, only returns its progress.
    pub(super) async fn rebuild(&self, request: RebuildRequest) -> Result<RebuildStatus, Status> {
        // The request of a killed client may still be running.
        let _alone = self.rebuilding.lock().await;
        if request.dry_run {
            let mut saved = SavedCluster::load(&request, PREVIEW_NODE, &self.proxies).await?;
            saved.surviving = self.surviving_volumes(&saved.state).await?;
            return status(&saved.rebuilt(&request, PREVIEW_NODE)?.state);
        }

        let state = self.manager().await.map(|manager| manager.store().snapshot());
        if let Some(state) = &state
            && let Some(rebuild) = &state.backups.rebuild
        {
            let Some(difference) = difference(state, rebuild, &request) else { return status(state) };
            if self.check_blank(&SurvivingVolumes::new()).await.is_err() {
                return Err(Status::failed_precondition(format!(
                    "this cluster was rebuilt with other arguments: {difference}. Repeat the original command to \
                     continue, or use blank servers to start again"
                )));
            }
        }
        self.check_replaceable().await?;

        let node = self.node_id();
        let mut saved = SavedCluster::load(&request, node, &self.proxies).await?;
        saved.surviving = self.surviving_volumes(&saved.state).await?;
        self.check_blank(&saved.surviving).await?;
        // An unsuitable request must fail before any image is restored.
        saved.rebuilt(&request, node)?;

        check_rehearsal(&saved.state).await?;
        check_no_survivor(&saved.state).await?;
        self.restore_contents(&mut saved).await?;
        self.check_blank(&saved.surviving).await?;

        let backup = saved.rebuilt(&request, node)?;
        let planned = status(&backup.state)?;
        if planned.is_swarm {
            let RebuildRequest { listen_address, advertise_address, data_path_address, .. } = request;
            let header = RestoreHeader {
                listen_address,
                advertise_address,
                data_path_address,
                keep_users: request.keep_users,
                // A survivor has kept the cluster's firewall rules, and now gets them from the backup.
                discard: !saved.surviving.is_empty(),
                ..Default::default()
            };
            self.restore(header, backup).await?;
        } else {
            self.replace_standalone(&backup).await?;
        }
        Ok(planned)
    }

    async fn own_state(&self) -> State {
        self.manager().await.map(|manager| State::clone(&manager.store().snapshot())).unwrap_or_default()
    }

    /// Refuses a node that would lose its cluster or its stacks. The advice keeps its volumes.
    async fn check_replaceable(&self) -> Result<(), Status> {
        if self.membership().is_some() {
            return Err(Status::failed_precondition(
                "this node is not blank: it is part of a swarm. Rebuild on new servers. If the cluster's managers are \
                 lost, run `orca swarm leave --force`, which keeps this node's volumes and standby copies, and repeat \
                 the command (docs/runbooks/two-servers.md)",
            ));
        }

        let mut state = self.own_state().await;
        if let Some(cluster) = &mut state.cluster {
            Arc::make_mut(cluster).firewall = Default::default();
        }

        let own = state.summary_without_projects();
        if own.is_empty() {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "this node is not blank: it has {own}. Rebuild on new servers, or remove these, which keeps its volumes"
        )))
    }

    /// Refuses a node that is in use, unless it has `surviving` volumes of the cluster.
    async fn check_blank(&self, surviving: &SurvivingVolumes) -> Result<(), Status> {
        self.check_replaceable().await?;
        if !surviving.is_empty() {
            return Ok(());
        }

        let state = self.own_state().await;
        let findings = [
            ("has containers", !self.containers.list().is_empty()),
            ("has volumes", state.nodes.values().any(|node| !node.description.volumes.is_empty())),
            ("has services", !state.services.is_empty()),
            ("has firewall rules", !state.summary_without_projects().is_empty()),
        ];

        let Some((finding, _)) = findings.into_iter().find(|(_, applies)| *applies) else { return Ok(()) };
        Err(Status::failed_precondition(format!(
            "this node is not blank: it {finding}. Rebuild on new servers, or erase it: run `orca system reset`, \
             move its data directory away, and start its daemon"
        )))
    }

    async fn replace_standalone(&self, backup: &Backup) -> Result<(), Status> {
        let mut running = self.running.lock().await;
        self.require_standalone()?;
        recovery::stage_standalone(&self.data_dir, backup, self.node_id()).await.map_err(|error| to_status(&error))?;

        self.stop_manager(&mut running).await;
        let finished = recovery::finish_restore(&self.data_dir, Some(backup.metadata.cluster));
        self.status.send_replace(SessionStatus::default());
        self.clear_membership();

        // The node needs a manager even after a failure.
        self.run_manager(&mut running, None).await.map_err(internal)?;
        finished.map_err(|error| to_status(&error))
    }

    /// Restores the images and the local networks. One that can never be restored does not stop the rebuild.
    async fn restore_contents(&self, saved: &mut SavedCluster) -> Result<(), Status> {
        for (name, image) in saved.contents.images.clone() {
            let Err(status) = self.restore_image(saved, name.clone(), image).await else { continue };
            let text = format!("image {name} cannot be restored: {}", status.message());
            if !matches!(status.code(), Code::DataLoss | Code::NotFound) {
                return Err(Status::failed_precondition(format!("{text}; fix the cause, and repeat the command")));
            }
            saved.notes.push(format!("The {text}. Build or load it again."));
        }

        for network in &saved.contents.networks {
            if let Err(status) = self.restore_network(network).await {
                saved.notes.push(format!("Network {} is missing: {}. Run `orca up`.", network.name, status.message()));
            }
        }
        Ok(())
    }

    async fn restore_image(&self, saved: &SavedCluster, name: String, image: SavedImage) -> Result<(), Status> {
        let blobs = cluster::blobs_of(&image);
        let digests = Vec::from_iter(image.documents.iter().map(|it| Digest::sha256(it)).chain(blobs.keys().copied()));
        let store = self.image_store.clone();
        let _lease = spawn_blocking(move || store.lease(digests)).await.map_err(internal)?;

        for (digest, size) in blobs {
            if !self.image_store.has_blob(&digest) {
                self.restore_blob(saved, digest, size).await?;
            }
        }

        let store = self.image_store.clone();
        spawn_blocking(move || add_image(&store, &name, &image)).await.map_err(internal)?.map_err(image_status)
    }

    async fn restore_blob(&self, saved: &SavedCluster, digest: Digest, size: u64) -> Result<(), Status> {
        let (chunks, reader) = ChunkReader::channel();
        let store = self.image_store.clone();
        let stored = spawn_blocking(move || store.content().put_expected(reader, &digest, size));

        let (output, mut parts) = mpsc::channel::<Bytes>(1);
        let forward = async move {
            while let Some(part) = parts.recv().await {
                // If the store has stopped reading, its error follows.
                let _ = chunks.send(Ok(part.into())).await;
            }
            Ok::<_, Status>(())
        };

        tokio::try_join!(saved.read_blob(digest, output), forward)?;
        stored.await.map_err(internal)?.map_err(image_status)
    }

    async fn restore_network(&self, saved: &LocalNetwork) -> Result<(), Status> {
        if self.networks.get_by_name(&saved.name, true).is_some() {
            return Ok(());
        }

        let LocalNetwork { name, driver, options, labels, internal, attachable, ipam_options, pools, .. } =
            saved.clone();
        let anywhere = CreateRequest {
            name,
            driver,
            options,
            labels,
            internal,
            attachable,
            ipam_options,
            ipv4: Some(pools.iter().any(|pool| !pool.subnet.contains(':'))),
            ipv6: pools.iter().any(|pool| pool.subnet.contains(':')),
            ..CreateRequest::default()
        };
        let same = CreateRequest {
            subnets: pools.iter().map(|pool| pool.subnet.clone()).collect(),
            ranges: pools.iter().filter_map(|pool| pool.range.clone()).collect(),
            gateways: pools.iter().map(|pool| pool.gateway.clone()).collect(),
            auxiliary: pools.into_iter().flat_map(|pool| pool.auxiliary).collect(),
            ..anywhere.clone()
        };

        // The new server may use the old subnet for something else.
        if self.containers.create_network(same.parse()?).await.is_err() {
            self.containers.create_network(anywhere.parse()?).await?;
        }
        Ok(())
    }
}

fn status(state: &State) -> Result<RebuildStatus, Status> {
    cluster::status(state).ok_or_else(|| internal("the state has no rebuild"))
}

/// Says why `request` does not repeat the one that has led to `rebuild`.
fn difference(state: &State, rebuild: &Rebuild, request: &RebuildRequest) -> Option<String> {
    let is_earlier = |until: i64| model::Timestamp(until).unix_seconds() < rebuild.saved_at.unix_seconds();
    if state.backups.targets.get(&rebuild.target).is_none_or(|target| target.url != request.url) {
        Some(format!("the URL is not that of its target {} (see `orca backup target ls`)", rebuild.target))
    } else if !rebuild.is_from(&request.cluster) {
        Some(format!("--cluster does not match {}", rebuild.history))
    } else if request.until.is_some_and(is_earlier) {
        Some(format!("--at is before its backup of {}", rebuild.saved_at.to_rfc3339_trimmed()))
    } else {
        None
    }
}

/// Refuses servers that reach the original cluster, because they also reach what its services write to.
async fn check_rehearsal(saved: &State) -> Result<(), Status> {
    let alive = live_managers(saved).await?;
    if alive.is_empty() {
        return Ok(());
    }

    Err(Status::failed_precondition(format!(
        "the original cluster is still running ({}), and both would run its services and schedules with the same \
         secrets and shared volumes. Stop it, or rehearse on servers that reach only the target and your registries",
        alive.join(", ")
    )))
}

/// Adds an image whose blobs are stored to the catalog, so that `reference` finds it.
fn add_image(store: &Store, reference: &str, image: &SavedImage) -> image::Result<()> {
    let Some(root) = image.documents.first().map(|bytes| Digest::sha256(bytes)) else { return Ok(()) };
    for document in &image.documents {
        store.put_document(document)?;
    }

    // A service may name its image by ID.
    let name = reference.split('@').next().unwrap_or_default();
    let name = name.parse::<Reference>().or_else(|_| "restored".parse())?.with_default_tag();
    let now = agent::clock::wall().unix_seconds();
    if reference.contains('@') || image.tag.is_none() {
        store.add_stored_platforms(&name, root, now)?;
    }

    let Some(tag) = &image.tag else { return Ok(()) };
    let writer = if tag.is_deployers { Writer::Deployer } else { Writer::Admin };
    let id = store.tag_manifest_from(store.builder_of(&root), writer, &name, root, now)?;
    match tag.pulled_digest.as_ref().and_then(|digest| digest.parse().ok()) {
        Some(digest) => store.record_repo_digest(&name, digest, &id),
        None => Ok(()),
    }
}

fn image_status(error: image::Error) -> Status {
    Status::new(if error.is_disk_full() { Code::ResourceExhausted } else { Code::DataLoss }, error.to_string())
}
