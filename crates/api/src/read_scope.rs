//! Carries a client's [`ReadScope`] to the manager or node that serves its request.
//!
//! The header can only narrow a response, so its receiver does not need to know who set it.

use std::collections::BTreeSet;

use http::{HeaderMap, HeaderValue};
use model::access::ReadScope;
use tonic::{Request, Status};

/// The stacks, separated by commas. A request without this header is not limited.
const HEADER: &str = "orca-reads";
/// The stacks that [`model::tenant::ImageOwners::nested`] returns, separated by commas.
const NESTED_HEADER: &str = "orca-nested-stacks";

/// Limits a request to `scope`. A limited scope replaces any that the client has sent.
///
/// # Errors
/// Fails if the name of a stack is not valid in a header.
pub fn set(headers: &mut HeaderMap, scope: &ReadScope) -> Result<(), Status> {
    let ReadScope::Stacks(stacks) = scope else { return Ok(()) };
    write(headers, HEADER, stacks)
}

/// Hides the images of `stacks`, although their names also fit a stack in the request's scope.
///
/// # Errors
/// Fails if the name of a stack is not valid in a header.
pub fn set_nested(headers: &mut HeaderMap, stacks: &BTreeSet<String>) -> Result<(), Status> {
    write(headers, NESTED_HEADER, stacks)
}

fn write(headers: &mut HeaderMap, name: &'static str, stacks: &BTreeSet<String>) -> Result<(), Status> {
    let value = HeaderValue::from_str(&Vec::from_iter(stacks.iter().cloned()).join(","));
    let value = value.map_err(|error| Status::internal(format!("cannot forward the user's stacks: {error}")))?;
    headers.insert(name, value);
    Ok(())
}

/// Returns the scope of a request.
pub fn of<T>(request: &Request<T>) -> ReadScope {
    read(request, HEADER).map_or(ReadScope::All, ReadScope::Stacks)
}

/// Returns the stacks that [`set_nested`] has added to a request.
pub fn nested<T>(request: &Request<T>) -> BTreeSet<String> {
    read(request, NESTED_HEADER).unwrap_or_default()
}

fn read<T>(request: &Request<T>, name: &str) -> Option<BTreeSet<String>> {
    let value = request.metadata().get(name)?;
    Some(value.to_str().unwrap_or_default().split_terminator(',').map(str::to_owned).collect())
}
