//! Refuses a service whose volumes have other sources on its nodes than it declares.
//!
//! A driver and its options apply only when a node creates a volume, and only that node knows them. The check precedes
//! a user's change, so it never stops a running service or a rollback.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::client::Connection;
use api::control::{ApplyStackRequest, ListServicesRequest};
use api::node::{ListVolumesRequest, Volume};
use futures::StreamExt;
use model::{LOCAL_DRIVER, MountSource, Node, NodeState, STACK_LABEL, ServiceSpec, TemplateContext, VolumeSpec};
use serde::{Deserialize, Serialize};
use tonic::Status;

use crate::users::is_admin;

/// How long a node may take to list its volumes.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The number of nodes that are queried at a time.
const CONCURRENCY: usize = 32;
/// The number of replicas whose own volumes are compared. The managers have not validated the replica count yet.
const MAX_SLOTS: u32 = 1000;

/// The volumes of a node by name, or `None` if it did not answer.
type Held = Option<BTreeMap<String, Volume>>;

/// Checks that the tasks of `specs` would mount the sources that they declare.
///
/// # Errors
/// Returns `FailedPrecondition`, which names the volume and a node, but no options: they may contain passwords.
pub async fn check(client: &Connection, specs: &[ServiceSpec]) -> Result<(), Status> {
    // Only admins may use or read driver options.
    if !specs.iter().any(has_volumes) || !is_admin(client).await {
        return Ok(());
    }

    let deployed = deployed_specs(client, specs).await?;
    compare(client, specs, &deployed).await
}

/// Like [`check`], but accepts an update that keeps the mounts and constraints, such as scaling.
pub(crate) async fn check_update(client: &Connection, spec: ServiceSpec) -> Result<(), Status> {
    if !has_volumes(&spec) {
        return Ok(());
    }

    let specs = [spec];
    let deployed = deployed_specs(client, &specs).await?;
    let is_unchanged = deployed.iter().any(|old| {
        old.name == specs[0].name
            && old.mounts().eq(specs[0].mounts())
            && old.placement.constraints == specs[0].placement.constraints
    });
    if is_unchanged || !is_admin(client).await {
        return Ok(());
    }
    compare(client, &specs, &deployed).await
}

/// The volumes that had passed [`check`] when a plan was saved. It holds no options, which may contain passwords.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedVolumes {
    /// The declared names and templates, each with whether it has neither a driver nor options.
    declared: BTreeMap<String, bool>,
    /// The name, the node and the creation time of each volume that could have had another source.
    found: BTreeSet<(String, String, i64)>,
}

impl CheckedVolumes {
    /// Records the volumes of a request whose services have passed [`check`].
    ///
    /// # Errors
    /// Fails if the nodes cannot be listed.
    pub async fn record(client: &Connection, request: &ApplyStackRequest) -> Result<Self, Status> {
        let specs = request.stack.iter().flat_map(|stack| &stack.services);
        let specs = Vec::from_iter(specs.filter_map(|spec| ServiceSpec::try_from(spec.clone()).ok()));

        let mut checked = Self::default();
        if specs.iter().any(has_volumes) && is_admin(client).await {
            let volumes = specs.iter().filter(|spec| has_volumes(spec)).flat_map(declared_volumes);
            checked.declared.extend(volumes.map(|(name, wanted)| (name.to_owned(), wanted.is_plain())));
            checked.found = checked.find(client).await?;
        }
        Ok(checked)
    }

    /// Checks that no volume which could have another source has appeared since [`record`](Self::record).
    ///
    /// # Errors
    /// Returns `FailedPrecondition`, which names the volume and its node.
    pub async fn check_unchanged(&self, client: &Connection) -> Result<(), Status> {
        if self.declared.is_empty() {
            return Ok(());
        }

        let now = self.find(client).await?;
        let Some((name, node, _)) = now.difference(&self.found).next() else { return Ok(()) };
        Err(Status::failed_precondition(format!(
            "the plan was not applied because it has not checked the source of the volume {name} that node {node} has \
             now. Create the plan again"
        )))
    }

    async fn find(&self, client: &Connection) -> Result<BTreeSet<(String, String, i64)>, Status> {
        let nodes = client.control.clone().nodes().await?;
        let held = list_all(client, &nodes, |_| true).await;

        let mut found = BTreeSet::new();
        for (node, volumes) in nodes.iter().zip(held) {
            let volumes = volumes.unwrap_or_default().into_values().filter(|volume| self.may_differ(volume));
            found.extend(volumes.map(|volume| (volume.name, node.name(), volume.created_at)));
        }
        Ok(found)
    }

    /// Returns whether the plan may mount `volume`, and either of them has a driver or options.
    fn may_differ(&self, volume: &Volume) -> bool {
        let is_plain = volume.driver == LOCAL_DRIVER && volume.options.is_empty();
        self.declared.iter().any(|(template, wants_plain)| {
            let fits = match template.split_once("{{") {
                Some((prefix, _)) => volume.name.starts_with(prefix),
                None => volume.name == *template,
            };
            fits && !(is_plain && *wants_plain)
        })
    }
}

async fn deployed_specs(client: &Connection, specs: &[ServiceSpec]) -> Result<Vec<ServiceSpec>, Status> {
    let names: Vec<String> = specs.iter().map(|spec| spec.name.clone()).collect();
    let services = client.control.clone().services(ListServicesRequest { names, ..Default::default() }).await?;
    Ok(services.into_iter().map(|service| service.spec).collect())
}

async fn compare(client: &Connection, specs: &[ServiceSpec], deployed: &[ServiceSpec]) -> Result<(), Status> {
    let nodes = client.control.clone().nodes().await?;
    let held = list_all(client, &nodes, |node| specs.iter().any(|spec| spec.placement.unmet(node).is_none())).await;

    for spec in specs {
        let eligible = nodes.iter().zip(&held).filter(|(node, _)| spec.placement.unmet(node).is_none());
        let eligible = Vec::from_iter(eligible.map(|(node, held)| (context(spec, node), held)));
        let old = deployed.iter().find(|old| old.name == spec.name);
        if let Some(reason) = conflict(spec, old, &eligible) {
            return Err(Status::failed_precondition(format!("service {} cannot use {reason}", spec.name)));
        }
    }
    Ok(())
}

/// Returns the volumes of each of `nodes`, and asks only those that are needed.
async fn list_all(client: &Connection, nodes: &[Node], is_needed: impl Fn(&Node) -> bool) -> Vec<Held> {
    let mut queries = Vec::new();
    for node in nodes {
        // A node outside a swarm forwards no requests.
        let connection = if nodes.len() == 1 {
            Some(client.clone())
        } else {
            node.id.to_string().parse().ok().map(|id| client.for_node(id))
        };
        queries.push(list(connection.filter(|_| is_needed(node) && node.state != NodeState::Down)));
    }
    futures::stream::iter(queries).buffered(CONCURRENCY).collect().await
}

async fn list(client: Option<Connection>) -> Held {
    let mut client = client?;
    let request = client.node.list_volumes(ListVolumesRequest::default());
    let volumes = tokio::time::timeout(TIMEOUT, request).await.ok()?.ok()?.into_inner().volumes;
    Some(volumes.into_iter().map(|volume| (volume.name.clone(), volume)).collect())
}

fn has_volumes(spec: &ServiceSpec) -> bool {
    spec.is_swarm() && !spec.belongs_to_node() && !spec.is_derived() && declared_volumes(spec).next().is_some()
}

/// Returns the named volumes that a node creates if it lacks them.
fn declared_volumes(spec: &ServiceSpec) -> impl Iterator<Item = (&str, &VolumeSpec)> {
    spec.mounts().filter_map(|mount| match &mount.source {
        MountSource::Volume { name: Some(name), spec, .. } if !spec.external => Some((name.as_str(), spec)),
        _ => None,
    })
}

/// Returns the values of the placeholders on `node`. Those that are not known yet stay as they are.
fn context(spec: &ServiceSpec, node: &Node) -> TemplateContext {
    TemplateContext {
        node_id: node.id.to_string(),
        node_hostname: node.name(),
        node_architecture: node.description.architecture.clone(),
        service_id: "{{.Service.ID}}".into(),
        service_name: spec.name.clone(),
        service_labels: spec.labels.clone(),
        task_id: "{{.Task.ID}}".into(),
        task_name: "{{.Task.Name}}".into(),
        task_slot: if spec.mode.is_global() { node.id.to_string() } else { "{{.Task.Slot}}".into() },
    }
}

/// Describes the first volume of `spec` that would not have its declared source. `old` is the deployed spec.
fn conflict(spec: &ServiceSpec, old: Option<&ServiceSpec>, nodes: &[(TemplateContext, &Held)]) -> Option<String> {
    declared_volumes(spec).find_map(|(template, wanted)| {
        let found = match spec.max_slots().filter(|_| model::depends_on_slot(template)) {
            Some(slots) => (1..=slots.clamp(1, MAX_SLOTS)).find_map(|it| mismatch(template, wanted, Some(it), nodes)),
            None => mismatch(template, wanted, None, nodes),
        };

        found.or_else(|| {
            let (_, before) = declared_volumes(old?).find(|(name, _)| *name == template)?;
            let (silent, _) = nodes.iter().find(|(_, held)| held.is_none())?;
            (before.driver != wanted.driver || before.driver_opts != wanted.driver_opts).then(|| {
                format!(
                    "volume {template}: its driver or options have changed, and node {}, which does not answer, may \
                     still have the old ones. To use the new source, give the volume or claim another name",
                    silent.node_hostname
                )
            })
        })
    })
}

/// Compares one volume with the nodes that have answered.
fn mismatch(
    template: &str,
    wanted: &VolumeSpec,
    slot: Option<u32>,
    nodes: &[(TemplateContext, &Held)],
) -> Option<String> {
    let mut with_source = None;
    let mut without_source = None;
    for (context, held) in nodes {
        let Some(held) = held else { continue };
        let task_slot = slot.map_or_else(|| context.task_slot.clone(), |slot| slot.to_string());
        let context = TemplateContext { task_slot, ..context.clone() };
        let name = context.expand(template);
        let node = &context.node_hostname;

        match held.get(&name) {
            Some(volume) if !has_source(volume, wanted, &context) => {
                return Some(format!(
                    "volume {name}: node {node} has that volume with another driver or other options, and its source \
                     cannot change. To use the new source, give the volume or claim another name. To keep the old \
                     one, declare what `orca volume inspect {name}` shows on {node}"
                ));
            }
            Some(volume) if volume.driver != LOCAL_DRIVER || !volume.options.is_empty() => {
                with_source = Some((name, node.clone()));
            }
            _ => without_source = Some(node.clone()),
        }
    }

    let (name, node) = with_source.filter(|_| wanted.is_plain())?;
    let other = without_source?;
    Some(format!(
        "volume {name}: it has a driver or options on node {node}, but would be a separate, ordinary volume on \
         {other}. Declare them with the mount, create the volume there too, or add a placement constraint"
    ))
}

/// Returns whether an existing volume is what a mount asks for.
fn has_source(volume: &Volume, wanted: &VolumeSpec, context: &TemplateContext) -> bool {
    // As in Swarm, a bare name accepts a volume that an operator has created. One that the stack has created is
    // defined by the stack's file.
    let stack = wanted.labels.get(STACK_LABEL);
    if wanted.is_plain() && (stack.is_none() || stack != volume.labels.get(STACK_LABEL)) {
        return true;
    }

    let has_option = |(key, value): (&String, &String)| {
        let expanded = context.expand(value);
        volume.options.get(key).is_some_and(|held| *held == expanded || expanded.contains("{{"))
    };
    let has_options = volume.options.len() == wanted.driver_opts.len() && wanted.driver_opts.iter().all(has_option);
    // A plugin also lists the volumes that other nodes have created, without their options.
    let is_only_listed = wanted.driver.is_some() && volume.options.is_empty();
    volume.driver == wanted.driver_name() && (has_options || is_only_listed)
}

#[cfg(test)]
mod tests {
    use model::{Mount, ServiceMode};

    use super::*;

    fn options(device: &str) -> BTreeMap<String, String> {
        if device.is_empty() { BTreeMap::new() } else { [("device".to_owned(), device.to_owned())].into() }
    }

    fn db(name: &str, device: &str) -> ServiceSpec {
        let labels = [(STACK_LABEL.to_owned(), "shop".to_owned())].into();
        let spec = VolumeSpec { labels, driver_opts: options(device), ..VolumeSpec::default() };
        let source = MountSource::Volume { name: Some(name.into()), no_copy: false, subpath: None, spec };

        let mut db = ServiceSpec { mode: ServiceMode::Replicated { replicas: 2 }, ..ServiceSpec::default() };
        db.container.mounts.push(Mount { target: "/data".into(), read_only: false, source });
        db
    }

    fn holding(name: &str, device: &str, stack: &str) -> Held {
        let labels = [(STACK_LABEL.to_owned(), stack.to_owned())].into();
        let volume = Volume { driver: LOCAL_DRIVER.into(), options: options(device), labels, ..Volume::default() };
        Some([(name.to_owned(), volume)].into())
    }

    fn is_refused(spec: &ServiceSpec, old: Option<&ServiceSpec>, nodes: &[Held]) -> bool {
        let nodes = Vec::from_iter(nodes.iter().map(|held| (TemplateContext::default(), held)));
        conflict(spec, old, &nodes).is_some()
    }

    #[test]
    fn saved_plan_tracks_the_volumes_whose_source_could_differ() {
        let declared = [("data", true), ("nfs", false), ("slot-{{.Task.Slot}}", false)];
        let declared = declared.into_iter().map(|(name, is_plain)| (name.to_owned(), is_plain)).collect();
        let checked = CheckedVolumes { declared, found: BTreeSet::new() };

        for (name, device, expected) in
            [("data", "", false), ("data", "/a", true), ("nfs", "", true), ("slot-2", "", true), ("other", "/a", false)]
        {
            let volume = Volume {
                name: name.into(),
                driver: LOCAL_DRIVER.into(),
                options: options(device),
                ..Volume::default()
            };
            assert_eq!(checked.may_differ(&volume), expected, "{name} {device}");
        }
    }

    #[test]
    fn other_source_is_refused_unless_the_volume_is_renamed() {
        for (name, device, expected) in
            [("data", "/a", false), ("data", "/b", true), ("data", "", true), ("other", "/b", false)]
        {
            let nodes = [Some(BTreeMap::new()), holding("data", "/a", "shop")];
            assert_eq!(is_refused(&db(name, device), None, &nodes), expected, "{name} {device}");
        }
    }

    #[test]
    fn each_replica_is_compared_with_its_own_volume() {
        let spec = db("data-{{.Task.Slot}}", "/a/{{.Task.Slot}}");

        assert!(!is_refused(&spec, None, &[holding("data-2", "/a/2", "shop")]));
        assert!(is_refused(&spec, None, &[holding("data-2", "/b/2", "shop")]));
    }

    #[test]
    fn bare_name_needs_a_prepared_volume_on_every_node() {
        let prepared = || holding("data", "/a", "");

        assert!(!is_refused(&db("data", ""), None, &[prepared(), prepared()]));
        assert!(is_refused(&db("data", ""), None, &[prepared(), Some(BTreeMap::new())]));
    }

    #[test]
    fn node_that_does_not_answer_blocks_only_a_change() {
        let old = db("data", "/a");

        assert!(!is_refused(&old, Some(&old), &[None]));
        assert!(is_refused(&db("data", "/b"), Some(&old), &[None]));
    }
}
