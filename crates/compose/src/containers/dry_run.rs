//! Determines what a workflow would do. The managers plan the changes to services, and the client determines the other
//! changes.
//!
//! The dry-run connection, not this module, prevents changes: the connection rejects every mutating RPC.

use api::control::plan_request::Change;
use api::control::{ApplyStackRequest, PlanRequest};

use crate::error::Result;
use crate::report::plan::{DryRunStep, Plan};
use crate::session::Session;
use crate::warnings;

/// Asks the managers which steps a change would cause.
pub async fn steps(session: &Session, change: Change) -> Result<Vec<DryRunStep>> {
    let reply = session.control().plan(PlanRequest { change: Some(change), save: false }).await?.into_inner();
    Ok(reply.steps.into_iter().map(DryRunStep::from).collect())
}

/// Requests a plan from the managers. With `save`, the response includes an encrypted copy for `orca apply`.
pub async fn plan(session: &Session, request: ApplyStackRequest, save: bool) -> Result<Plan> {
    let name = request.stack.as_ref().map(|stack| stack.name.clone()).unwrap_or_default();
    let request = PlanRequest { change: Some(Change::ApplyStack(request)), save };
    let reply = session.control().plan(request).await?.into_inner();
    warnings::report(session.reporter(), &reply.warnings);
    let nodes = session.control().cluster_with_all_nodes().await?.nodes;
    Ok(Plan { name, reply, nodes })
}
