//! The state that all request handlers share.

use std::sync::Arc;

use api::client::Connection;
use api::control::GetReleaseRequest;
use api::daemon::GetDaemonRequest;
use model::Release;
use model::access::{Principal, Role};
use tokio::sync::{Semaphore, watch};

use crate::cluster::Cluster;
use crate::error::{ApiError, Error, Result};

/// The most requests that all charts together have in progress. Each takes one of the leader's tunnels.
const MAX_CHART_REQUESTS: usize = 16;

/// The CLI context that the dashboard uses.
#[derive(Debug, Clone, Default)]
pub struct Context {
    pub name: String,
    /// The daemon's address, such as `ssh://host1`.
    pub address: String,
    /// The arguments that make another `orca` command use the same daemon, such as `--context prod`.
    pub flags: Vec<String>,
}

/// A handle to the daemon and the cached cluster state. Cloning is cheap.
#[derive(Clone)]
pub struct App {
    pub cluster: Cluster,
    /// Limits the requests for charts.
    pub chart_requests: Arc<Semaphore>,
    /// The identity that the daemon reported. It only decides what the UI offers: the daemon authorizes every request.
    pub principal: Arc<Principal>,
    pub context: Arc<Context>,
    /// Notified after each action, so that polled views show its result immediately.
    pub refresh: watch::Sender<()>,
    connection: Arc<Connection>,
}

impl App {
    /// Creates the state and starts watching the cluster.
    pub fn new(connection: Connection, context: Context, principal: Principal) -> Self {
        let cluster = Cluster::spawn(connection.clone());
        Self {
            chart_requests: Arc::new(Semaphore::new(MAX_CHART_REQUESTS)),
            cluster,
            principal: Arc::new(principal),
            context: Arc::new(context),
            refresh: watch::Sender::new(()),
            connection: Arc::new(connection),
        }
    }

    /// Asks the daemon for the role of `connection`, and creates the state.
    pub async fn connect(mut connection: Connection, context: Context) -> Result<Self, Error> {
        let daemon = connection.daemon.get_daemon(GetDaemonRequest {}).await?.into_inner();
        let caller = daemon.caller.ok_or(Error::OldDaemon)?;
        // A newer daemon may have more roles.
        let role = caller.role.parse().unwrap_or(Role::Viewer);
        let principal = Principal { stacks: caller.stacks.into_iter().collect(), ..Principal::new(caller.name, role) };
        Ok(Self::new(connection, context, principal))
    }

    /// Returns clients for the daemon of the context.
    pub fn client(&self) -> Connection {
        Connection::clone(&self.connection)
    }

    /// Returns clients for the manager that has the service with this name.
    pub fn client_for_service(&self, name: &str) -> Connection {
        let is_project = self.cluster.snapshot().find_service(name).is_some_and(|it| it.spec.belongs_to_node());
        if is_project { self.connection.for_projects() } else { self.client() }
    }

    /// Returns clients whose node-level requests go to the node with this ID. An empty ID means the connected node.
    pub fn client_for(&self, node: &str) -> Result<Connection> {
        if node.is_empty() || self.cluster.snapshot().local_node.is_some_and(|local| local.to_string() == node) {
            return Ok(self.client());
        }
        let node = node.parse().map_err(|_| ApiError::not_found(format!("no such node: {node}")))?;
        Ok(self.connection.for_node(node))
    }

    /// Reads a release of a stack. Fails with 404 if it is no longer kept.
    pub async fn release(&self, stack: &str, number: u64) -> Result<Release> {
        let request = GetReleaseRequest { stack: stack.to_owned(), number };
        Ok(Release::try_from(self.client().control.get_release(request).await?.into_inner())?)
    }

    /// Returns whether the context has the admin role.
    pub fn is_admin(&self) -> bool {
        self.principal.role == Role::Admin
    }
}
