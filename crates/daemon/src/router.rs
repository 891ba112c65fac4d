//! Authorizes gRPC requests and routes them to this node's manager, if it has one, or to the node's other services.

use std::convert::Infallible;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::task::{Context, Poll};

use api::client::{NOT_A_MANAGER, PROJECTS_HEADER, Transport};
use api::missing::Missing;
use http::{Request, Response};
use manager::server::middleware::{self, Actor, AuthProxyLayer};
use model::access::{Principal, ReadScope, Role};
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;
use tower_service::Service;
use tracing::Instrument;

use crate::audit::Recorder;
use crate::call_limits::CallLimits;
use crate::{long_status, policy, start_reserve};

/// The error for a request that another manager forwarded because it still considers this node the leader. On this
/// error, the forwarding manager looks for the new leader.
const MANAGER_UNAVAILABLE: &str =
    "the node is not running a manager: its daemon is stopping or starting, or it was demoted";

/// The requests that remove the containers of a project. They need disk space before they free any.
const REMOVALS: [&str; 2] = ["/orca.control.v1.Control/RemoveStack", "/orca.control.v1.Control/ControlTasks"];

/// Returns whether a gRPC path belongs to a manager service.
fn is_manager_path(path: &str) -> bool {
    const SERVICES: &[&str] = &[
        "/orca.control.v1.Control/",
        "/orca.dispatcher.v1.Dispatcher/",
        "/orca.backup.v1.Backups/",
        "/orca.swarm.v1.Membership/",
        "/orca.swarm.v1.Raft/",
    ];
    SERVICES.iter().any(|service| path.starts_with(service))
}

/// A service that routes manager requests to the local manager, and all other requests to the node's services.
#[derive(Clone)]
pub struct Router {
    manager: watch::Receiver<Option<AuthProxyLayer>>,
    locked: watch::Receiver<bool>,
    projects: Option<watch::Receiver<Option<AuthProxyLayer>>>,
    node_services: Option<Routes>,
    audit: Recorder,
    limits: CallLimits,
    reserve_dir: Option<PathBuf>,
}

impl Router {
    /// Creates a router that serves only the manager's API, for agents and other managers.
    pub fn manager_only(manager: watch::Receiver<Option<AuthProxyLayer>>, locked: watch::Receiver<bool>) -> Self {
        Self {
            manager,
            locked,
            projects: None,
            node_services: None,
            audit: Recorder::default(),
            limits: CallLimits::default(),
            reserve_dir: None,
        }
    }

    /// Creates a router that serves the manager's API and `services`, for CLI clients.
    pub fn with_services(
        manager: watch::Receiver<Option<AuthProxyLayer>>,
        locked: watch::Receiver<bool>,
        services: Routes,
        audit: Recorder,
    ) -> Self {
        Self {
            manager,
            locked,
            projects: None,
            node_services: Some(services),
            audit,
            limits: CallLimits::default(),
            reserve_dir: None,
        }
    }

    /// Sends the requests for Compose projects to `projects`, while that manager is running.
    pub fn with_projects(self, projects: watch::Receiver<Option<AuthProxyLayer>>) -> Self {
        Self { projects: Some(projects), ..self }
    }

    /// Lets removals use the reserved space in `data_dir` if the disk is full.
    pub fn with_reserve(self, data_dir: PathBuf) -> Self {
        Self { reserve_dir: Some(data_dir), ..self }
    }

    /// Checks that a client may use an Engine API route for the object `name`.
    pub fn authorize_route(&self, principal: &Principal, route: &str, name: &str) -> Result<(), Status> {
        policy::authorize_route(&self.audit, principal, route, name)
    }

    /// Returns a transport for requests that this daemon makes as `principal`.
    pub fn transport(&self, principal: Principal) -> Transport {
        let identify = move |mut request: Request<Body>| {
            request.extensions_mut().insert(principal.clone());
            request.extensions_mut().insert(policy::InProcess);
            request
        };
        Transport::InProcess(BoxCloneSyncService::new(self.clone().map_request(identify)))
    }

    /// Returns the limits of viewers and deployers.
    pub fn limits(&self) -> CallLimits {
        self.limits.clone()
    }

    async fn serve(self, mut request: Request<Body>) -> Response<Body> {
        // The manager authenticates cluster nodes.
        if self.node_services.is_none() {
            return self.route(request).await;
        }
        let Some(principal) = request.extensions().get::<Principal>().cloned() else {
            return Status::unauthenticated("the connection has no authenticated client").into_http();
        };
        request.extensions_mut().insert(Actor(principal.name.clone()));

        let span = tracing::info_span!("request", method = request.uri().path(), user = %principal.name);
        self.serve_client(principal, request).instrument(span).await
    }

    async fn serve_client(self, principal: Principal, request: Request<Body>) -> Response<Body> {
        if principal.role == Role::Admin {
            return self.serve_as(principal, request).await;
        }
        let response = self.limits().grpc(principal.clone(), request, |request| self.serve_as(principal, request));
        response.await.unwrap_or_else(|status| status.into_http())
    }

    async fn serve_as(mut self, mut principal: Principal, mut request: Request<Body>) -> Response<Body> {
        let is_for_images = policy::tenant::is_image_path(request.uri().path());
        if is_for_images && let Err(status) = policy::tenant::attach(&self.manager, &principal, &mut request) {
            return status.into_http();
        }

        let manager = self.manager.borrow().clone();
        if let Err(status) = policy::removed_logs::limit(manager, &principal, &mut request).await {
            return status.into_http();
        }

        // Projects and stacks share the node's images, so `compose build` keeps its client's role.
        let is_for_local_images = is_for_images && !request.headers().contains_key(api::tunnel::NODE_HEADER);
        if request.headers().contains_key(PROJECTS_HEADER)
            && !is_for_local_images
            && let Some(projects) = self.projects.take().filter(|projects| projects.borrow().is_some())
        {
            self.manager = projects;
            // A user's stacks are in the swarm. A project with the same name is not one of them.
            if principal.role == Role::Deployer {
                principal = Principal { reads: principal.reads, ..Principal::new(principal.name, Role::Viewer) };
            }
            if is_manager_path(request.uri().path())
                && let ReadScope::Stacks(stacks) = &mut principal.reads
            {
                stacks.clear();
            }
        }

        let audit = self.audit.clone();
        policy::enforce(&audit, principal, request, |request| self.route(request)).await
    }

    async fn route(self, request: Request<Body>) -> Response<Body> {
        let is_removal = REMOVALS.contains(&request.uri().path());
        if is_removal && let Some(dir) = self.reserve_dir {
            // If no space is released, the manager reports the full disk.
            let _ = tokio::task::spawn_blocking(move || start_reserve::release_for_removal(&dir)).await;
        }

        // Requests addressed to another node are also proxied through the manager.
        let for_manager =
            is_manager_path(request.uri().path()) || request.headers().contains_key(api::tunnel::NODE_HEADER);
        let gate = self.manager.borrow().clone();
        let node_services = self.node_services;
        let is_locked = *self.locked.borrow();
        let is_forwarded = node_services.is_none() && middleware::is_forwarded(request.headers());
        let Ok(response) = match (for_manager, gate, node_services) {
            (true, Some(mut gate), _) => gate.call(request).await,
            (true, None, _) if is_forwarded => Ok(Status::unavailable(MANAGER_UNAVAILABLE).into_http()),
            (true, None, _) if is_locked => {
                Ok(Status::failed_precondition(manager::Error::Locked.to_string()).into_http())
            }
            (true, None, _) => {
                let mut status = Status::failed_precondition(NOT_A_MANAGER);
                Missing::Manager.add_to(&mut status);
                Ok(status.into_http())
            }
            (false, _, Some(mut services)) => services.call(request).await,
            (false, _, None) => {
                Ok(Status::unimplemented("this port serves only cluster nodes, not client requests").into_http())
            }
        };
        response
    }
}

impl Service<Request<Body>> for Router {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let router = self.clone();
        let is_in_process = request.extensions().get::<policy::InProcess>().is_some();
        Box::pin(async move {
            let response = router.serve(request).await;
            Ok(if is_in_process { response } else { long_status::shorten(response) })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn open_streams_of_a_viewer_are_limited() {
        let services = Routes::from(axum::Router::new().fallback(|| async { "unread" }));
        let router =
            Router::with_services(watch::channel(None).1, watch::channel(false).1, services, Recorder::default());
        let call = async |role| {
            let request = Request::post("/orca.node.v1.Node/Stats").body(Body::empty()).unwrap();
            let response = router.clone().serve_client(Principal::new("ann", role), request).await;
            Status::from_header_map(response.headers()).is_none().then_some(response)
        };

        let mut open = Vec::new();
        for _ in 0..600 {
            open.extend(call(Role::Viewer).await);
        }

        assert_eq!(open.len(), 512);
        assert!(call(Role::Admin).await.is_some());
        let mut body = open.pop().unwrap().into_body();
        while http_body_util::BodyExt::frame(&mut body).await.is_some() {}
        assert!(call(Role::Viewer).await.is_some());
    }
}
