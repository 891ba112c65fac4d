//! Refuses a project whose backups name a target that the swarm lacks. The project's own manager knows no targets.

use std::time::Duration;

use client::projects::ProjectState;
use compose_spec::{Project, ResourceKind};
use model::Stack;

use super::findings;
use crate::error::{Error, Result};
use crate::session::Session;

/// How long the swarm may take to respond. A project must also start without a quorum.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Checks the targets that `stack` adds to the `deployed` project. A worker cannot list targets, so it accepts all, and
/// the leader reports the failed backup.
pub async fn check(session: &Session, project: &Project, stack: &Stack, deployed: &ProjectState) -> Result<()> {
    let policies = stack.services.iter().flat_map(|spec| &spec.volume_policies);
    let mut added = Vec::from_iter(policies.filter_map(|(name, it)| Some((name, &it.backup.as_ref()?.target))));
    added.retain(|(name, target)| {
        let mut current = deployed.services.iter().filter_map(|service| service.backup_policy(name));
        current.all(|policy| policy.target != **target)
    });

    let mut client = session.connection().clone();
    if added.is_empty() || !client.is_in_swarm().await? {
        return Ok(());
    }

    let Ok(Ok(known)) = tokio::time::timeout(TIMEOUT, client::backups::targets(&mut client)).await else {
        return Ok(());
    };
    let Some((volume, target)) = added.into_iter().find(|(_, target)| known.iter().all(|it| it.name != **target))
    else {
        return Ok(());
    };

    let reason = format!("no such backup target: {target}; create it with `orca backup target create {target} URL`");
    Err(Error::Preflight(vec![findings::at_resource(project, ResourceKind::Volume, volume, &reason)]))
}
