//! Rolls a stack back to a release.

use api::control::RollbackStackRequest;

use super::operation::Operation;
use super::proposal::{Proposal, revision};
use super::service;
use crate::app::App;
use crate::error::{ApiError, Result};

pub async fn rollback(app: &App, stack: &str, release: u64) -> Result<Proposal> {
    // For 0, the managers would choose a release, which might differ from that of the preview.
    if release == 0 {
        return Err(ApiError::bad_request("release numbers start at 1"));
    }

    let warnings = Vec::from_iter(explain::changes::failure_of(&app.release(stack, release).await?));
    let services = service::list(app.client(), Some(stack.to_owned())).await?;
    let revision = revision(Vec::from_iter(services.iter().map(service::revision_of)));
    let request = RollbackStackRequest { stack: stack.to_owned(), release, ..Default::default() };
    let proposal = Proposal::new(
        format!("Stack {stack}"),
        revision,
        Operation::RollbackStack(request),
        &["stack", "rollback", stack, &release.to_string()],
    )
    .note(format!("The stack returns to the services, networks, configs and secrets of release {release}."))
    .note("No job runs, and the data in volumes is not rolled back.");
    Ok(Proposal { warnings, before: services.into_iter().map(|service| service.spec).collect(), ..proposal })
}
