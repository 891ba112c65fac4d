//! The connection and the reporter that every workflow uses.

use std::sync::Arc;
use std::time::Duration;

use api::client::retry::RetryWindow;
use api::client::{Connection, PolicyChannel};
use api::control::control_client::ControlClient;
use api::network::networks_client::NetworksClient;
use api::node::node_client::NodeClient;

use crate::plan::DryRunStep;
use crate::reporter::{Reporter, Silent};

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
