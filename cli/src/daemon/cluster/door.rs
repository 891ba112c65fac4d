//! Routes gRPC requests to this node's manager, if it has one, or to the node's other services.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use http::{Request, Response};
use manager::gate::{self, By, Gate};
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tower_service::Service;

use super::who::Names;

/// The error that a worker returns for cluster management requests.
const WORKER: &str = "this node is not a manager: worker nodes can't be used to view or modify cluster state. Run this command on a manager (`orca info` lists them), select one with --context or --host, or promote this node from a manager";

/// The error for a request forwarded by a manager that still considers this node the leader. That manager then looks
/// for the new leader.
const NO_LONGER: &str = "the node is not running a manager: its daemon is stopping or starting, or it was demoted";

/// Returns whether a gRPC path belongs to a manager service.
fn is_a_managers(path: &str) -> bool {
    const SERVICES: [&str; 4] = [
        "/orca.control.v1.Control/",
        "/orca.dispatcher.v1.Dispatcher/",
        "/orca.swarm.v1.Membership/",
        "/orca.swarm.v1.Raft/",
    ];
    SERVICES.iter().any(|service| path.starts_with(service))
}

/// A service that routes manager requests to the local manager, and all other requests to the node's services.
#[derive(Clone)]
pub struct Door {
    manager: watch::Receiver<Option<Gate>>,
    locked: watch::Receiver<bool>,
    beside: Option<Routes>,
    names: Names,
}

impl Door {
    /// Creates a router that serves only the manager's API, for agents and other managers.
    pub fn of_managers(manager: watch::Receiver<Option<Gate>>, locked: watch::Receiver<bool>) -> Self {
        Self { manager, locked, beside: None, names: Names::default() }
    }

    /// Creates a router that serves the manager's API and `services`, for CLI clients.
    pub fn beside(manager: watch::Receiver<Option<Gate>>, locked: watch::Receiver<bool>, services: Routes) -> Self {
        Self { manager, locked, beside: Some(services), names: Names::default() }
    }
}

impl Service<Request<Body>> for Door {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if self.beside.is_some() {
            if is_a_managers(request.uri().path()) {
                let by = self.names.asks(request.extensions());
                request.extensions_mut().insert(By(by));
            }
            // A client on the local socket or the TLS port has root access to this node. Its certificate was not issued
            // by the cluster CA.
            request.extensions_mut().remove::<api::listener::Caller>();
        }
        // Requests addressed to another node are also proxied through the manager.
        let of_manager = is_a_managers(request.uri().path()) || request.headers().contains_key(api::carried::NODE);
        let (gate, beside) = (self.manager.borrow().clone(), self.beside.clone());
        let is_locked = *self.locked.borrow();
        let is_passed_on = beside.is_none() && gate::is_passed_on(request.headers());
        Box::pin(async move {
            match (of_manager, gate, beside) {
                (true, Some(mut gate), _) => gate.call(request).await,
                (true, None, _) if is_passed_on => Ok(Status::unavailable(NO_LONGER).into_http()),
                (true, None, _) if is_locked => {
                    Ok(Status::failed_precondition(manager::Error::Locked.to_string()).into_http())
                }
                (true, None, _) => Ok(Status::failed_precondition(WORKER).into_http()),
                (false, _, Some(mut services)) => services.call(request).await,
                (false, _, None) => Ok(Status::unimplemented("this port serves only cluster nodes").into_http()),
            }
        })
    }
}
