//! Handles orphans: deployed services that are no longer in the Compose file.

use std::collections::BTreeSet;

use api::control::plan_request::Change;
use api::control::{ListServicesRequest, RemoveStackRequest};
use compose_spec::Project;

use crate::error::Result;
use crate::session::Session;
use crate::{down, dry_run};

/// How to handle deployed services that are no longer in the Compose file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OrphanPolicy {
    Remove,
    /// Keep the orphaned services, and report a warning that names them.
    Warn,
    /// Keep the orphaned services without a warning.
    Ignore,
}

/// Applies `policy` to the project's orphans, and waits until any removal is complete.
pub async fn handle(session: &Session, project: &Project, policy: OrphanPolicy) -> Result<()> {
    let orphans = to_remove(session, project, policy).await?;
    if orphans.is_empty() {
        return Ok(());
    }
    down::remove_services(session, &project.name, &orphans).await
}

/// Reports the steps that [`handle`] would take.
pub async fn dry_run(session: &Session, project: &Project, policy: OrphanPolicy) -> Result<()> {
    let services = to_remove(session, project, policy).await?;
    if !services.is_empty() {
        let request = RemoveStackRequest { stack: project.name.clone(), services };
        session.report_dry_run(dry_run::steps(session, Change::RemoveStack(request)).await?);
    }
    Ok(())
}

/// Returns the orphans that `policy` removes, and warns about those that it keeps.
async fn to_remove(session: &Session, project: &Project, policy: OrphanPolicy) -> Result<Vec<String>> {
    let services = session.control().list_services(ListServicesRequest { stack: Some(project.name.clone()) }).await?;
    let known: BTreeSet<String> = project.all_services().map(|service| service.name.to_owned()).collect();
    let present = services.into_inner().services.into_iter().filter(|service| !service.removing);
    let keys: BTreeSet<String> = present.filter_map(|service| service.spec).filter_map(down::owner).collect();
    let orphans: Vec<String> = keys.difference(&known).cloned().collect();
    if policy == OrphanPolicy::Remove || orphans.is_empty() {
        return Ok(orphans);
    }
    if policy == OrphanPolicy::Warn {
        let names = orphans.join(", ");
        session
            .reporter()
            .warn(&format!("services {names} are no longer in the Compose file; remove them with --remove-orphans"));
    }
    Ok(Vec::new())
}
