//! The connection and the reporter that every workflow uses.

use std::sync::Arc;
use std::time::Duration;

use api::client::retry::{RETRY_TIMEOUT, RetryWindow};
use api::client::{Connection, PolicyChannel};
use api::control::control_client::ControlClient;
use api::network::networks_client::NetworksClient;
use api::node::Container;
use api::node::node_client::NodeClient;
use client::projects::{ProjectState, StateWatch, removal};

use crate::error::{Error, Result};
use crate::report::plan::DryRunStep;
use crate::report::reporter::{Reporter, Silent};

/// A connection to a daemon, and the [`Reporter`] that receives progress and warnings.
#[derive(Clone)]
pub struct Session {
    connection: Connection,
    reporter: Arc<dyn Reporter>,
}

impl Session {
    pub fn new(connection: Connection, reporter: Arc<dyn Reporter>) -> Self {
        Self { connection, reporter }
    }

    /// Creates a session that discards progress and warnings.
    pub fn silent(connection: Connection) -> Self {
        Self::new(connection, Arc::new(Silent))
    }

    /// Returns a [`RetryWindow`] that allows retries for up to `timeout`, and reports lost and restored connections to
    /// the reporter.
    pub fn retry_window(&self, timeout: Duration) -> RetryWindow {
        let reporter = Arc::clone(&self.reporter);
        RetryWindow::new(timeout, move |event| reporter.connection(event))
    }

    /// Returns the connection to the daemon.
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Starts watching a project.
    pub async fn watch(&self, project: &str) -> client::Result<StateWatch> {
        StateWatch::open(&self.connection, project, self.retry_window(RETRY_TIMEOUT)).await
    }

    /// Starts watching the services with the given IDs.
    pub async fn watch_services(&self, services: Vec<String>) -> client::Result<StateWatch> {
        StateWatch::services(&self.connection, services, self.retry_window(RETRY_TIMEOUT)).await
    }

    /// Starts watching a project for a command that also streams container logs. The watch fails as soon as the daemon
    /// exits, because the log streams end then too.
    pub async fn watch_for_logs(&self, project: &str) -> client::Result<StateWatch> {
        StateWatch::open(&self.connection, project, self.retry_window(Duration::ZERO)).await
    }

    /// Returns a snapshot of a project or stack that includes the latest starts and exits on this node.
    pub async fn state(&self, project: &str) -> Result<ProjectState> {
        Ok(ProjectState::with_containers(&self.connection, project, self.retry_window(RETRY_TIMEOUT)).await?.0)
    }

    /// Returns a snapshot of a project, and its containers on this node.
    ///
    /// # Errors
    /// Returns [`Error::Stack`] if the name is that of a stack.
    pub async fn state_with_containers(&self, project: &str) -> Result<(ProjectState, Vec<Container>)> {
        let retry = self.retry_window(RETRY_TIMEOUT);
        let (view, containers) = ProjectState::with_containers(&self.connection, project, retry).await?;

        check_not_a_stack(&view, project)?;
        Ok((view, containers))
    }

    /// Calls [`removal::remove_replicas`], and reports a lost connection while it waits.
    pub async fn remove_replicas(&self, project: &str, replicas: &[&Container]) -> Result<()> {
        Ok(removal::remove_replicas(&self.connection, project, replicas, self.retry_window(RETRY_TIMEOUT)).await?)
    }

    pub(crate) fn node(&self) -> NodeClient<PolicyChannel> {
        self.connection.node.clone()
    }

    pub(crate) fn control(&self) -> ControlClient<PolicyChannel> {
        self.connection.control.clone()
    }

    /// Returns the API of the swarm's managers, even in the session of a project.
    pub(crate) fn swarm_control(&self) -> ControlClient<PolicyChannel> {
        self.connection.for_swarm().control
    }

    pub(crate) async fn is_in_swarm(&self) -> Result<bool, tonic::Status> {
        self.connection.is_in_swarm().await
    }

    pub(crate) fn networks(&self) -> NetworksClient<PolicyChannel> {
        self.connection.networks.clone()
    }

    pub(crate) fn reporter(&self) -> &dyn Reporter {
        &*self.reporter
    }

    pub(crate) fn report_dry_run(&self, steps: impl IntoIterator<Item = DryRunStep>) {
        steps.into_iter().for_each(|step| self.reporter.dry_run_step(&step));
    }
}

/// Fails if `view` shows a stack, which Compose commands must not change.
pub(crate) fn check_not_a_stack(view: &ProjectState, project: &str) -> Result<()> {
    if view.services.iter().any(|service| service.spec.is_swarm() && !service.removing) {
        return Err(Error::Stack(project.to_owned()));
    }
    Ok(())
}
