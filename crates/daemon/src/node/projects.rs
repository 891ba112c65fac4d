//! The project manager: a manager of one node, which keeps the node's Compose projects while it is in a swarm.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use agent::ProjectLog;
use manager::raft::store::{PausedRequests, RAFT_DIR};
use manager::raft::{KEY_FILE, PeerConfig, projects};
use manager::{Manager, ManagerConfig};
use model::AttachmentSpec;
use model::compose_label::PROJECT;
use tokio::sync::watch;

use super::project_backups::PolicyReporter;
use super::state_file::{self, MembershipState};
use super::{ClusterNode, Components, acme, log_switch};
use crate::error::{Result, failed};

/// How long the project manager may take to record the swarm's settings. A hung disk must not block role changes.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns whether `data_dir` has the log of the node's projects. Outside a swarm, that is the node's only log.
pub fn project_log(data_dir: &Path) -> ProjectLog {
    let has_log = |dir: &Path| dir.join(RAFT_DIR).join(KEY_FILE).exists();
    let is_standalone = !data_dir.join(state_file::DIR).join(state_file::FILE).exists();

    if has_log(&data_dir.join(projects::DIR)) || is_standalone && has_log(data_dir) {
        ProjectLog::Present
    } else {
        ProjectLog::Missing
    }
}

impl ClusterNode {
    /// Hands a standalone node's projects over to the project manager, and saves the node's first `membership`.
    ///
    /// The caller holds the result while the standalone manager still has the projects, or a change could be lost.
    pub(super) async fn enter_swarm(
        &self,
        running: &mut Components,
        membership: &MembershipState,
    ) -> Result<Option<PausedRequests>> {
        let mut paused = None;
        if let Some(standalone) = &running.manager {
            paused = Some(standalone.store().pause_requests().await);
            projects::copy(&self.data_dir, standalone.store()).await.map_err(failed("keep its projects"))?;
        }
        self.run_project_manager(running).await?;

        let saved = self.files.save(membership);
        if saved.is_err() {
            self.stop_project_manager(running).await;
        }
        saved.map(|()| paused)
    }

    /// Starts the manager of a node that is in no swarm, with the projects that the node had in its last one.
    pub(super) async fn run_standalone_manager(&self, running: &mut Components) -> Result<()> {
        self.stop_project_manager(running).await;
        projects::make_primary(&self.data_dir).map_err(failed("keep its projects"))?;
        self.run_manager(running, None).await?;

        // What is left comes from an interrupted join, unless the node has only lost its membership file.
        let cluster = running.manager.as_ref().and_then(|manager| manager.store().snapshot().cluster.clone());
        if cluster.is_some_and(|cluster| cluster.identity.is_none()) {
            projects::discard(&self.data_dir).map_err(failed("remove an outdated copy of its projects"))?;
        }
        Ok(())
    }

    pub(super) async fn run_project_manager(&self, running: &mut Components) -> Result<()> {
        let config = ManagerConfig {
            data_dir: projects::create_dir(&self.data_dir).map_err(failed("read its projects"))?,
            node: self.local_id,
            peers: PeerConfig::new(watch::channel(None).1, watch::channel(String::new()).1, self.feature_level)
                .with_switch(self.projects_may_switch.subscribe()),
            joins: None,
            backups: None,
            unlock: None,
            signers: None,
            acme: Some(Arc::new(acme::Connector(self.proxies.clone()))),
            safe_mode: self.safe_mode,
        };
        let manager = Manager::start(config).await.map_err(failed("read its projects"))?;

        log_switch::signal(&manager, self.has_switched_log.clone());
        manager.set_swarm_manager(running.manager.as_deref());
        self.projects_gate.send_replace(Some(manager.authorized_services()));
        running.project_backups = Some(PolicyReporter::start(manager.store().clone(), self.description.clone()));
        running.projects = Some(manager);
        Ok(())
    }

    pub(super) async fn stop_project_manager(&self, running: &mut Components) {
        self.projects_gate.send_replace(None);
        if let Some(reporter) = running.project_backups.take() {
            reporter.stop().await;
        }
        if let Some(manager) = running.projects.take() {
            manager.set_swarm_manager(None);
            manager.shutdown().await;
        }
    }

    /// Describes what the node's projects lose if it leaves the swarm, or returns `None` if they lose nothing.
    pub(super) fn networks_lost_to_projects(&self, running: &Components) -> Option<String> {
        let assigned = self.networks.assignments();
        let is_overlay = |on: &AttachmentSpec| {
            self.networks
                .get_by_name(&on.network, true)
                .is_some_and(|network| assigned.networks.contains_key(&network.id))
        };

        // The project manager does not know the containers of Docker Compose.
        let mut others = self.containers.list();
        others.retain(|it| it.task.is_none() && it.is_up() && it.spec.labels.contains_key(PROJECT));
        let others = others.iter().filter(|it| it.network.attachments().iter().any(is_overlay));

        let state = running.projects.as_ref()?.store().snapshot();
        let users = state.services.values().filter(|service| service.attachments().any(is_overlay));
        let names = users.map(|service| service.spec.name.as_str()).chain(others.map(|it| it.name.as_str()));
        let names = Vec::from_iter(names).join(", ");
        (!names.is_empty()).then(|| {
            format!(
                "these services of Compose projects lose their overlay networks, and reach only this node's \
                 containers until it joins again: {names}"
            )
        })
    }

    /// Copies the proxy's settings and the firewall rules that apply on this node to the project manager.
    pub(super) async fn copy_settings_to_projects(&self, running: &Components) {
        let Some(projects) = &running.projects else { return };

        let assigned = self.networks.assignments();
        let copied = projects.inherit_settings(&assigned);
        if let Ok(Err(error)) = tokio::time::timeout(SETTINGS_TIMEOUT, copied).await {
            tracing::warn!(%error, "failed to record the swarm's settings for this node's projects");
        }
    }
}
