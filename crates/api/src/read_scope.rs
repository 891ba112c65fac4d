//! Carries a client's [`ReadScope`] to the manager or node that serves its request (ADR 93).
//!
//! The header can only narrow a response, so its receiver does not need to know who set it.

use http::{HeaderMap, HeaderValue};
use model::access::ReadScope;
use tonic::{Request, Status};

/// The stacks, separated by commas. A request without this header is not limited.
const HEADER: &str = "orca-reads";

/// Limits a request to `scope`. A limited scope replaces any that the client has sent.
///
/// # Errors
/// Fails if the name of a stack is not valid in a header.
pub fn set(headers: &mut HeaderMap, scope: &ReadScope) -> Result<(), Status> {
    let ReadScope::Stacks(stacks) = scope else { return Ok(()) };
    let value = HeaderValue::from_str(&Vec::from_iter(stacks.iter().cloned()).join(","));
    let value = value.map_err(|error| Status::internal(format!("cannot forward the user's stacks: {error}")))?;
    headers.insert(HEADER, value);
    Ok(())
}

/// Returns the scope of a request.
pub fn of<T>(request: &Request<T>) -> ReadScope {
    let Some(value) = request.metadata().get(HEADER) else { return ReadScope::All };
    ReadScope::Stacks(value.to_str().unwrap_or_default().split_terminator(',').map(str::to_owned).collect())
}
