//! A handler's access to the daemon.

use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::sync::Arc;

use api::client::{Connection, Transport};
use api::control::LocateContainerRequest;
use api::node::{Container, InspectContainerRequest};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::Response;
use client::http_error::{ApiError, Result};
use futures::future::BoxFuture;
use model::access::Principal;
use tonic::{Code, Status};

/// The daemon's side of one client connection.
pub trait Caller: Send + Sync {
    /// Returns who the client is.
    fn principal(&self) -> &Principal;

    /// Returns a transport whose gRPC calls are authorized as this client's.
    fn transport(&self) -> Transport;

    /// Checks that the client may use a route, such as `GET /containers/{name}/json`. `name` may be empty.
    ///
    /// # Errors
    /// Returns `PermissionDenied` if it may not.
    fn authorize(&self, route: &str, name: &str) -> Result<(), Status>;

    /// Applies the client's limits to the handler of a route. `body_bytes` is the length of the request, if known.
    fn limit(
        &self,
        route: &'static str,
        body_bytes: Option<u64>,
        handler: BoxFuture<'static, Response>,
    ) -> BoxFuture<'static, Response>;

    /// Returns a directory for temporary files that only root can read, and that is emptied when the daemon starts.
    fn temp_dir(&self) -> &Path;
}

/// The gRPC clients of a request, which act with the permissions of its caller.
#[derive(Clone)]
pub struct Engine {
    /// Boxed, because every future of a handler holds an `Engine`.
    connection: Box<Connection>,
    caller: Arc<dyn Caller>,
}

impl Engine {
    /// Creates the clients for `caller`.
    pub fn new(caller: Arc<dyn Caller>) -> Self {
        Self { connection: Box::new(Connection::new(caller.transport(), false)), caller }
    }

    /// Returns who sent the request.
    pub fn caller(&self) -> &Principal {
        self.caller.principal()
    }

    /// See [`Caller::temp_dir`].
    pub fn temp_dir(&self) -> &Path {
        self.caller.temp_dir()
    }

    /// Returns clients whose node-level calls are proxied to the node with this ID.
    ///
    /// # Errors
    /// Returns status 404 if `node` cannot be an ID.
    pub fn on_node(&self, node: &str) -> Result<Self> {
        let id = node.parse().map_err(|_| ApiError::not_found(format!("node {node} not found")))?;
        Ok(Self { connection: Box::new(self.connection.for_node(id)), caller: self.caller.clone() })
    }

    /// Finds a container on this node or, on a manager, a task's container on any node. Returns clients for its node.
    ///
    /// # Errors
    /// Returns status 404 if there is no such container, or if other nodes cannot be searched.
    pub async fn locate(&self, name: &str) -> Result<(Self, Container)> {
        let inspect = |container: &str| InspectContainerRequest { container: container.into(), size: false };
        let mut local = self.clone();
        let missing = match local.node.inspect_container(inspect(name)).await {
            Err(status) if status.code() == Code::NotFound => status,
            found => return Ok((local, found?.into_inner())),
        };
        let search = local.control.locate_container(LocateContainerRequest { name: name.into() });
        let Ok(Ok(found)) = tokio::time::timeout(LOCATE_TIMEOUT, search).await else { return Err(missing.into()) };
        let found = found.into_inner();

        // The managers also accept a task's ID and `SERVICE.SLOT`. `docker inspect TASK` needs a 404 here.
        let is_id = found.container.starts_with(name);
        if !is_id && found.task.starts_with(name) {
            return Err(missing.into());
        }

        let (engine, container) = match local.node.inspect_container(inspect(&found.container)).await {
            Ok(container) => (local, container.into_inner()),
            Err(_) => {
                let mut remote = self.on_node(&found.node)?;
                let container = remote.node.inspect_container(inspect(&found.container)).await?.into_inner();
                (remote, container)
            }
        };
        let is_name = container.name == name.trim_start_matches('/');
        if is_id || is_name { Ok((engine, container)) } else { Err(missing.into()) }
    }
}

/// Clients often check whether a container exists, which must stay fast while the cluster has no leader.
const LOCATE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

impl Deref for Engine {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

impl DerefMut for Engine {
    fn deref_mut(&mut self) -> &mut Connection {
        &mut self.connection
    }
}

impl<S: Sync> FromRequestParts<S> for Engine {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        parts.extensions.get().cloned().map(Self::new).ok_or_else(|| ApiError::internal("the request has no caller"))
    }
}
