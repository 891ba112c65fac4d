//! Keeps the stored values of a stack's secrets that have `x-orca-withheld`.

use std::collections::BTreeSet;

use compose_spec::Project;
use model::{RouteTls, Stack};

use crate::error::{Error, Result};
use crate::session::Session;

/// What a request is built for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A deployment, or a saved plan.
    Apply,
    /// A plan that is only shown. The request may contain placeholders, so it must never be applied.
    Preview,
}

/// Removes the withheld secrets from `stack`, so that its services use the stored ones.
///
/// # Errors
/// Fails if the stack has no value for one of them. For a preview, that is only a warning.
pub async fn resolve(session: &Session, project: &Project, stack: &mut Stack, purpose: Purpose) -> Result<()> {
    let mut missing = BTreeSet::from_iter(project.withheld_secrets());
    missing.retain(|name| stack.secrets.iter().any(|secret| secret.name == *name));
    if missing.is_empty() {
        return Ok(());
    }

    for stored in session.control().secrets().await?.into_iter().filter_map(|secret| secret.spec) {
        let owner = stored.stack.as_ref().or(stored.labels.get(model::STACK_LABEL));
        if owner == Some(&stack.name) && missing.remove(stored.name.as_str()) {
            stack.secrets.retain(|secret| secret.name != stored.name);
        }
    }
    if missing.is_empty() {
        return Ok(());
    }

    let message = format!(
        "a deployment needs values for the withheld secrets {}: give each a file, or use \
         --show-secrets in `kube convert`",
        Vec::from_iter(missing.iter().copied()).join(", ")
    );
    if purpose == Purpose::Apply {
        return Err(Error::Compose(message));
    }

    session.reporter().warn(&message);
    detach_from_routes(stack, &missing);
    Ok(())
}

/// The managers parse the secrets of routes, and would reject empty ones.
fn detach_from_routes(stack: &mut Stack, missing: &BTreeSet<&str>) {
    for route in stack.services.iter_mut().flat_map(|service| &mut service.routes) {
        route.basic_auth.take_if(|name| missing.contains(name.as_str()));
        if let RouteTls::Secrets { certificate, key } = &route.tls
            && (missing.contains(certificate.as_str()) || missing.contains(key.as_str()))
        {
            route.tls = RouteTls::Local;
        }
    }
}
