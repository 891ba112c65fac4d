//! Passes the cluster state that image and build handlers need to check their client.

use std::sync::Arc;

use agent::server::{StoredCredentials, TenantSource};
use http::Request;
use manager::server::middleware::AuthProxyLayer;
use model::access::{Principal, ReadScope, Role};
use tokio::sync::watch;
use tonic::Status;

/// Returns whether the RPC at `path` is about images or builds.
pub fn is_image_path(path: &str) -> bool {
    path.starts_with("/orca.image.v1.") || path.ends_with("Image") || path.ends_with("Images")
}

/// Adds the client's share of the cluster to a request about images or builds.
pub fn attach<B>(
    manager: &watch::Receiver<Option<AuthProxyLayer>>,
    principal: &Principal,
    request: &mut Request<B>,
) -> Result<(), Status> {
    if let ReadScope::Stacks(stacks) = &principal.reads {
        let manager = manager.borrow().clone().ok_or_else(|| Status::unavailable("this manager has stopped"))?;
        api::read_scope::set_nested(request.headers_mut(), &manager.tenant(stacks).images.nested())?;
    }

    if principal.role == Role::Deployer {
        let manager = manager.clone();
        let stacks = principal.stacks.clone();
        let read = move || manager.borrow().as_ref().map(|manager| manager.tenant(&stacks));
        request.extensions_mut().insert(TenantSource(Arc::new(read)));
    }

    let manager = manager.clone();
    let stacks = (principal.role != Role::Admin).then(|| principal.stacks.clone());
    let find = move |service: &str, image: &str| {
        manager.borrow().as_ref().and_then(|manager| manager.credentials_for_update(service, image, stacks.as_ref()))
    };
    request.extensions_mut().insert(StoredCredentials(Arc::new(find)));
    Ok(())
}
