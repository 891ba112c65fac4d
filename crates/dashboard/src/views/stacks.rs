//! Stacks and Compose projects, which exist as long as they have a service. Pure.

use std::collections::BTreeMap;

use explain::health::ServiceHealth;
use model::{ReleaseSource, Service, preview};
use serde::Serialize;

use super::rows::{Health, millis};
use super::services::{Endpoints, ServiceRow};
use crate::cluster::Snapshot;
use crate::error::{ApiError, Result};

/// The totals of a stack, with the status of its least healthy service.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct StackRow {
    name: String,
    /// A project comes from `orca up`, and has no releases.
    #[cfg_attr(test, ts(type = "'stack' | 'project'"))]
    kind: &'static str,
    /// The health and the status are those of the least healthy service.
    #[cfg_attr(test, ts(as = "crate::test_bindings::Health"))]
    health: Health,
    status: &'static str,
    service_count: usize,
    running: usize,
    desired: usize,
    completed: usize,
    #[serde(flatten)]
    endpoints: Endpoints,
    updated_at: Option<i64>,
    /// The commit of the release that runs.
    commit: Option<Commit>,
    /// Set if the stack is a preview.
    preview: Option<PreviewInfo>,
}

/// The Git commit of a release.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Commit {
    id: String,
    /// The abbreviated ID, which ends in `-dirty` if the checkout had other changes.
    short: String,
    subject: String,
}

impl Commit {
    pub fn new(source: &ReleaseSource) -> Self {
        Self { id: source.commit.clone(), short: source.short(), subject: source.subject.clone() }
    }
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct PreviewInfo {
    parent: String,
    /// The name without that of the parent.
    name: String,
    url: String,
    /// Absent while the preview is being removed.
    expires_at: Option<i64>,
}

/// A stack and its services.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct StackDetail {
    #[serde(flatten)]
    row: StackRow,
    has_routes: bool,
    services: Vec<ServiceRow>,
}

/// Lists the stacks and projects by name.
pub fn list(snapshot: &Snapshot) -> Result<Vec<StackRow>> {
    let mut stacks: BTreeMap<&str, Vec<&Service>> = BTreeMap::new();
    for service in snapshot.require()?.services() {
        if let Some(stack) = service.spec.owning_stack() {
            stacks.entry(stack).or_default().push(service);
        }
    }
    Ok(stacks.iter().filter_map(|(name, services)| row(snapshot, name, services)).collect())
}

/// Describes one stack or project.
pub fn detail(snapshot: &Snapshot, name: &str) -> Result<StackDetail> {
    let services: Vec<&Service> = snapshot.require()?.services_of_stack(name).collect();
    let missing = || ApiError::not_found(format!("there is no stack or project {name}; it may have been removed"));
    Ok(StackDetail {
        row: row(snapshot, name, &services).ok_or_else(missing)?,
        has_routes: services.iter().any(|service| service.is_routed()),
        services: services.iter().map(|service| ServiceRow::new(snapshot, service)).collect(),
    })
}

fn row(snapshot: &Snapshot, name: &str, services: &[&Service]) -> Option<StackRow> {
    let ServiceHealth { running, desired, completed, health, status } = ServiceHealth::of_stack(snapshot, services)?;
    let summary = snapshot.stacks.get(name);
    let preview = preview::split(name).zip(summary).map(|((parent, name), summary)| PreviewInfo {
        parent: parent.to_owned(),
        name: name.to_owned(),
        url: summary.url.clone(),
        expires_at: summary.preview.as_ref().and_then(|preview| millis(preview.expires_at)),
    });

    Some(StackRow {
        commit: summary.and_then(|summary| summary.source.as_ref()).map(Commit::new),
        preview,
        name: name.to_owned(),
        kind: if services.iter().any(|service| service.spec.is_swarm()) { "stack" } else { "project" },
        health,
        status,
        service_count: services.len(),
        running,
        desired,
        completed,
        endpoints: Endpoints::of(services),
        updated_at: services.iter().filter_map(|service| millis(service.meta.updated_at)).max(),
    })
}

#[cfg(test)]
mod tests {
    use model::{ServiceKind, StackMember, UpdateConfig};

    use super::*;
    use crate::cluster::test_fixture::{cluster, pending_task, service};

    #[test]
    fn stack_adds_up_its_services_and_reports_the_worst() {
        let mut snapshot = cluster();
        for (number, stack) in [(1, "shop"), (2, "shop"), (3, "blog")] {
            let mut member = service(number);
            member.spec.stack = Some(StackMember { stack: stack.into(), key: number.to_string() });
            member.spec.kind =
                if stack == "shop" { ServiceKind::Swarm(UpdateConfig::default()) } else { ServiceKind::Project };
            snapshot.state.put_service(member);
        }

        snapshot.state.put_service(service(4));
        snapshot.state.put_task(pending_task(2, 1), Some("no suitable node".into()));
        let rows = list(&snapshot).unwrap();
        let rows = Vec::from_iter(rows.iter().map(|it| (it.name.as_str(), it.kind, it.status, it.running, it.desired)));
        assert_eq!(rows, [("blog", "project", "starting", 0, 2), ("shop", "stack", "pending", 2, 4)]);
        assert_eq!(detail(&snapshot, "sho").unwrap_err().status, 404);
    }
}
