//! Authorizes the requests of API clients by their role.
//!
//! [`table`] has a rule for every RPC and Engine API route, and anything else is denied. The Engine API's handlers call
//! RPCs with their client's role, so [`redact`] and [`restrict`] cover both protocols. The leader decides which changes
//! a deployer may make: see [`manager::users::deployer`]. [`reads`] limits a user to the objects of its stacks.

mod build;
mod messages;
mod reads;
mod redact;
pub mod removed_logs;
mod restrict;
mod rule;
mod size;
mod table;
pub mod tenant;
#[cfg(test)]
mod tests;

use http::{Request, Response};
use manager::users::deployer::Scope;
use model::access::{Principal, Role};
use tonic::body::Body;
use tonic::{Code, Status};

use self::rule::Rule;
use self::size::Limit;
use crate::audit::Recorder;

pub use self::redact::Redact;

/// The extension of a request whose response this daemon decodes, because it has made the request itself.
#[derive(Clone, Copy)]
pub struct InProcess;

/// Returns the rule for `operation`, a gRPC path or a route, if the client may use it.
fn decide(principal: &Principal, operation: &str) -> Result<Rule, Status> {
    // A newer client recognizes an older daemon by this code.
    let unknown = || Status::unimplemented("this daemon does not know the request; it may be older than the client");
    let rule = table::find(operation).ok_or_else(unknown)?;
    if principal.role >= rule.role {
        return Ok(rule);
    }
    Err(Status::permission_denied(format!(
        "permission denied: this action requires the {} role, and {} has the {} role",
        rule.role, principal.name, principal.role
    )))
}

/// Checks that the client may use an Engine API route for the object `name`, and records a denial.
pub fn authorize_route(audit: &Recorder, principal: &Principal, route: &str, name: &str) -> Result<(), Status> {
    let record = |status: &Status| audit.denial(&principal.name, &route.replacen("{name}", name, 1), status.message());
    decide(principal, route).map(|_| ()).inspect_err(record)
}

/// Authorizes a client's gRPC request, passes it to `serve`, and redacts the response. Records changes and denials.
pub async fn enforce<F: Future<Output = Response<Body>>>(
    audit: &Recorder,
    principal: Principal,
    request: Request<Body>,
    serve: impl FnOnce(Request<Body>) -> F,
) -> Response<Body> {
    let uri = request.uri().clone();
    let is_admin = principal.role == Role::Admin;
    let is_proxied = request.headers().contains_key(api::tunnel::NODE_HEADER);
    let is_limited = is_proxied && (request.extensions().get::<InProcess>().is_some() || is_polled(uri.path()));
    let record = |status: &Status| audit.denial(&principal.name, uri.path(), status.message());
    let (rule, request) = match admit(&principal, request).await.inspect_err(record) {
        Ok(admitted) => admitted,
        Err(status) => return status.into_http(),
    };
    let response = if rule.is_audited {
        let (request, change) = audit.change(&principal.name, request);
        change.finish(serve(request).await)
    } else {
        serve(request).await
    };
    if is_admin && !is_limited {
        return response;
    }

    if let Some(status) = Status::from_header_map(response.headers()) {
        if status.code() == Code::PermissionDenied && !is_admin {
            record(&status);
        }
        if status.code() != Code::Ok {
            return response;
        }
    }

    let filter = rule.response.filter(|_| !is_admin);
    if filter.is_none() && !is_limited {
        return response;
    }

    let limit = if is_proxied { Limit::of_node(uri.path()) } else { Limit::TRUSTED };
    response.map(|body| messages::filter_stream(body, limit, filter, principal))
}

/// Returns whether the dashboard polls the RPC at `path`. It often runs on a manager, whose memory a worker's response
/// must not exhaust.
fn is_polled(path: &str) -> bool {
    let methods =
        ["/InspectContainer", "/ListContainers", "/ListImages", "/ListNetworks", "/ListPulls", "/ListVolumes"];
    methods.into_iter().any(|method| path.ends_with(method))
}

/// Returns the request as it may be served, with its rule.
async fn admit(principal: &Principal, mut request: Request<Body>) -> Result<(Rule, Request<Body>), Status> {
    let rule = decide(principal, request.uri().path())?;
    if principal.role == Role::Admin {
        return Ok((rule, request));
    }

    reads::limit(principal, &mut request)?;

    // The scope also marks a viewer's request, which the leader paces and keeps off the tunnels reserved for admins.
    request.extensions_mut().insert(Scope(principal.stacks.clone()));

    let limit = if rule.role == Role::Viewer { Limit::READ } else { Limit::CHANGE };
    request.headers_mut().remove(http::header::CONTENT_LENGTH);
    let body = std::mem::take(request.body_mut());
    *request.body_mut() = if rule.is_streamed {
        messages::filter_upload(body, rule.request, principal.clone())
    } else {
        messages::filter_request(body, limit, rule.request, principal).await?
    };
    Ok((rule, request))
}
