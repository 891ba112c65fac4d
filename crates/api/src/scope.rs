//! Carries a deployer's stacks from the manager that accepted a request to the leader, and on to another node.

use http::{HeaderName, HeaderValue, Request};
use model::access::Scope;
use tonic::Status;

/// The stacks, separated by commas. A request without this header is not restricted.
const SCOPE_HEADER: HeaderName = HeaderName::from_static("orca-stacks");

/// Copies the request's [`Scope`] extension to the header.
///
/// # Errors
/// Fails if a stack's name is not valid in a header.
pub fn add_header<B>(request: &mut Request<B>) -> Result<(), Status> {
    let Some(Scope(stacks)) = request.extensions().get() else { return Ok(()) };
    let value = HeaderValue::from_str(&Vec::from_iter(stacks.iter().cloned()).join(","));
    let value = value.map_err(|error| Status::internal(format!("cannot forward the user's stacks: {error}")))?;
    request.headers_mut().insert(SCOPE_HEADER, value);
    Ok(())
}

/// Moves the header to a [`Scope`] extension. Discards the header unless the sender is a manager.
pub fn accept_header<B>(request: &mut Request<B>, is_manager: bool) {
    if let Some(value) = request.headers_mut().remove(SCOPE_HEADER).filter(|_| is_manager) {
        let stacks = value.to_str().unwrap_or_default().split_terminator(',');
        request.extensions_mut().insert(Scope(stacks.map(str::to_owned).collect()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scope_reaches_the_leader_and_clients_cannot_widen_it() {
        for scope in [Scope::default(), Scope(["blog".into(), "shop".into()].into())] {
            let mut request =
                Request::builder().header(SCOPE_HEADER, "bank").extension(scope.clone()).body(()).unwrap();
            accept_header(&mut request, false);
            add_header(&mut request).unwrap();
            request.extensions_mut().clear();
            accept_header(&mut request, true);
            assert_eq!(request.extensions().get(), Some(&scope));
        }
    }
}
