//! Refuses the deployments that would harm what a stack already runs.

use std::collections::BTreeSet;

use api::control::plan_request::Change;
use api::control::{ApplyStackRequest, ListClusterVolumesRequest, PlanAction, PlanRequest, ServicePlan};
use kube::Conversion;
use model::{MountSource, Service, ServiceSpec, Stack};

use crate::error::{Error, Result};
use crate::session::Session;

/// Compares `request` with the `deployed` services of its stack.
///
/// # Errors
/// Returns [`Error::Preflight`] with the reasons to refuse the request.
pub async fn check_upgrade(
    session: &Session,
    conversion: &Conversion,
    request: &ApplyStackRequest,
    deployed: &[Service],
) -> Result<()> {
    let stack = Stack::try_from(request.stack.clone().unwrap_or_default())?;
    let current = deployed.iter().filter(|service| !service.removing).map(|service| &service.spec);
    let (replaced, omitted): (Vec<&ServiceSpec>, Vec<&ServiceSpec>) =
        current.partition(|old| stack.services.iter().any(|new| new.name == old.name));

    check_namespaces(session, &stack, &replaced, &omitted, request.remove_orphans).await?;
    if !request.remove_orphans {
        refuse(replaced.iter().filter_map(|old| lost_traffic(old, &stack.services)))?;
    }

    let jobs = Vec::from_iter(omitted.iter().filter(|old| old.mode.is_job() && old.schedule.is_none()));
    let held = Vec::from_iter(replaced.iter().filter(|old| conversion.held.iter().any(|key| key == old.key())));
    if jobs.is_empty() && held.is_empty() {
        return Ok(());
    }

    let change = Some(Change::ApplyStack(request.clone()));
    let plans = session.control().plan(PlanRequest { change, save: false }).await?.into_inner().services;
    refuse(held.iter().filter(|old| replaces_tasks(&plans, &old.name)).map(|old| {
        format!(
            "this update would replace every replica of service {}, although its updateStrategy has OnDelete or a \
             partition: to allow that, use RollingUpdate without a partition",
            old.name
        )
    }))?;
    refuse(jobs.iter().filter(|job| replaces_tasks(&plans, &job.name)).map(|job| {
        format!(
            "job {} is not in the manifests, and would run again because a Secret or ConfigMap changes: add --prune \
             to remove it",
            job.name
        )
    }))
}

/// Refuses a new volume if the stack would leave the same claim behind in another namespace.
async fn check_namespaces(
    session: &Session,
    stack: &Stack,
    replaced: &[&ServiceSpec],
    omitted: &[&ServiceSpec],
    is_pruned: bool,
) -> Result<()> {
    let wanted = BTreeSet::from_iter(stack.services.iter().flat_map(volume_names));
    if wanted.is_empty() {
        return Ok(());
    }

    // The managers also know the volumes of removed services.
    let stored = session.control().list_cluster_volumes(ListClusterVolumesRequest {}).await?.into_inner().volumes;
    let mut known = BTreeSet::from_iter(replaced.iter().copied().flat_map(volume_names));
    let mut left = known.clone();
    for name in omitted.iter().copied().flat_map(volume_names) {
        left.extend(is_pruned.then(|| name.clone()));
        known.insert(name);
    }
    for volume in stored {
        left.extend((volume.users.is_empty() && volume.may_have_data).then(|| volume.name.clone()));
        known.insert(volume.name);
    }

    refuse(wanted.difference(&known).filter_map(|new| {
        let (_, name) = claim(&stack.name, new)?;
        left.difference(&wanted).find_map(|old| {
            let (namespace, _) = claim(&stack.name, old).filter(|(_, other)| *other == name)?;
            Some(format!(
                "volume {new} would start empty, because the stack has its data in {old}, in the namespace \
                 {namespace}: render and deploy the manifests with --namespace {namespace}, or use another stack name"
            ))
        })
    }))
}

/// Returns the names of a service's volumes. That of the first replica stands for a claim template.
fn volume_names(spec: &ServiceSpec) -> Vec<String> {
    let names = spec.mounts().filter_map(|mount| match &mount.source {
        MountSource::Volume { name, .. } => name.as_deref(),
        _ => None,
    });
    names.map(|name| name.replace("{{.Task.Index}}", "0")).collect()
}

/// Splits `STACK_[NAMESPACE_]CLAIM` into the namespace and the claim. Names in Kubernetes have no underscore.
fn claim<'a>(stack: &str, volume: &'a str) -> Option<(&'a str, &'a str)> {
    let name = volume.strip_prefix(stack)?.strip_prefix('_')?;
    Some(name.split_once('_').unwrap_or(("default", name)))
}

fn refuse(reasons: impl Iterator<Item = String>) -> Result<()> {
    let reasons = Vec::from_iter(reasons);
    if reasons.is_empty() { Ok(()) } else { Err(Error::Preflight(reasons)) }
}

/// Returns whether the planned update of the service `name` replaces any of its tasks.
fn replaces_tasks(plans: &[ServicePlan], name: &str) -> bool {
    let updates = plans.iter().filter(|plan| plan.name == name && plan.action() == PlanAction::Updated);
    let mut tasks = updates.flat_map(|plan| &plan.tasks);
    tasks.any(|task| matches!(task.action(), PlanAction::Replaced | PlanAction::Moved | PlanAction::Restarted))
}

/// Describes the Service or the routes that a workload would lose because their manifests were left out.
fn lost_traffic(old: &ServiceSpec, requested: &[ServiceSpec]) -> Option<String> {
    let is_kept =
        |name: &String| requested.iter().flat_map(|new| &new.endpoints).any(|it| it.names.first() == Some(name));
    let lost = match old.endpoints.iter().filter_map(|endpoint| endpoint.names.first()).find(|name| !is_kept(name)) {
        Some(name) => format!("the Service {name}"),
        None if requested.iter().all(|new| new.routes.is_empty()) => format!("the route {}", old.routes.first()?.host),
        None => return None,
    };
    Some(format!(
        "service {} would lose {lost}, which is not in the manifests: add its file with -f, or add --prune to remove \
         everything that they omit",
        old.name
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_a_volume_gives_its_namespace() {
        assert_eq!(claim("shop", "shop_data-db-0"), Some(("default", "data-db-0")));
        assert_eq!(claim("shop", "shop_prod_data-db-0"), Some(("prod", "data-db-0")));
        assert_eq!(claim("shop", "shopping_data"), None);
    }
}
