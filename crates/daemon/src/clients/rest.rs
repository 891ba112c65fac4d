//! Connects the Engine API's handlers to the gRPC router.

use std::path::Path;
use std::sync::Arc;

use api::client::Transport;
use axum::response::Response;
use futures::future::BoxFuture;
use model::access::{Principal, Role};
use tonic::Status;

use crate::router::Router;

/// A client of the Engine API.
pub struct RestCaller {
    pub principal: Arc<Principal>,
    pub router: Router,
    pub temp_dir: Arc<Path>,
}

impl docker_api::http::Caller for RestCaller {
    fn principal(&self) -> &Principal {
        &self.principal
    }

    fn transport(&self) -> Transport {
        self.router.transport(Principal::clone(&self.principal))
    }

    fn authorize(&self, route: &str, name: &str) -> Result<(), Status> {
        self.router.authorize_route(&self.principal, route, name)
    }

    fn limit(
        &self,
        route: &'static str,
        body_bytes: Option<u64>,
        handler: BoxFuture<'static, Response>,
    ) -> BoxFuture<'static, Response> {
        if self.principal.role == Role::Admin {
            return handler;
        }
        Box::pin(self.router.limits().rest(self.principal.name.clone(), route, body_bytes, handler))
    }

    fn temp_dir(&self) -> &Path {
        &self.temp_dir
    }
}
