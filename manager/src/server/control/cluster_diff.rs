//! Computes the messages of `WatchCluster` from consecutive states. The states share their unchanged parts, so the cost
//! depends on the changed and the pending tasks, not on the size of the cluster. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use api::control::ClusterUpdate;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use model::access::ReadScope;
use model::{AuditEvent, CertificateStatus, ErrorText, NetworkId, NodeId, ServiceId, TaskId};
use prost::Message;

use super::{nodes, pending_reason};
use crate::state::State;

/// The size at which a message is full, in bytes. Its last object may exceed it.
const CHUNK_BYTES: usize = 128 << 10;

/// Something that the client has not received yet.
enum Change {
    Cluster,
    Node(NodeId),
    Service(ServiceId),
    Task(TaskId),
    Network(NetworkId),
    Standby(model::StandbyId),
    Repository(model::RepositoryId),
    BackupTarget(String),
    Stack(String),
    Certificate(String),
    Event(Box<AuditEvent>),
}

/// The state that one client will have once it has received the unsent changes.
#[derive(Default)]
pub struct ClusterDiff {
    state: Arc<State>,
    /// The tasks that have not started.
    pending: BTreeSet<TaskId>,
    /// Why pending tasks have not started.
    reasons: BTreeMap<TaskId, ErrorText>,
    /// Why tasks on down nodes have not been rescheduled.
    delays: BTreeMap<TaskId, String>,
    certificates: BTreeMap<String, CertificateStatus>,
    unsent: VecDeque<Change>,
}

impl ClusterDiff {
    /// Returns whether [`next_message`](Self::next_message) has returned every change.
    pub fn is_sent(&self) -> bool {
        self.unsent.is_empty()
    }

    /// Returns the part of `state` that is in `scope`. Reuses the previous view if the state has not changed.
    pub fn view(&self, state: Arc<State>, scope: &ReadScope) -> Arc<State> {
        if std::ptr::eq(self.state.whole(), Arc::as_ptr(&state)) { self.state.clone() } else { state.view(scope) }
    }

    /// Queues what differs in `state`. `delays` explains why tasks on down nodes have not been rescheduled.
    pub fn advance(&mut self, state: Arc<State>, delays: BTreeMap<TaskId, String>) {
        let old = std::mem::replace(&mut self.state, state);
        let mut tasks = replace_map(&mut self.delays, delays);
        if !Arc::ptr_eq(&old, &self.state) {
            self.queue_objects(&old);
            tasks.extend(self.changed_tasks(&old));
        }
        self.unsent.extend(tasks.into_iter().map(Change::Task));
    }

    fn queue_objects(&mut self, old: &State) {
        let new = &*self.state;
        let unsent = &mut self.unsent;
        let services = changed_keys(&old.services, &new.services);
        let routes = |state: &State, id: &ServiceId| -> Vec<_> {
            let service = state.services.get(id).filter(|service| !service.removing);
            service.into_iter().flat_map(|service| service.claimed_routes()).cloned().collect()
        };

        // The status of a certificate from secrets is expensive, because it validates the key.
        if services.iter().any(|id| routes(old, id) != routes(new, id))
            || old.certificates != new.certificates
            || !old.whole().secrets.ptr_eq(&new.whole().secrets)
        {
            let statuses = new.route_hosts().filter_map(|host| Some((host.to_owned(), new.certificate_status(host)?)));
            unsent.extend(replace_map(&mut self.certificates, statuses.collect()).into_iter().map(Change::Certificate));
        }

        unsent.extend((old.cluster != new.cluster).then_some(Change::Cluster));
        unsent.extend(changed_keys(&old.nodes, &new.nodes).into_iter().map(Change::Node));
        let repositories = changed_keys(&old.backups.repositories, &new.backups.repositories);
        unsent.extend(repositories.into_iter().map(Change::Repository));
        unsent.extend(changed_keys(&old.backups.targets, &new.backups.targets).into_iter().map(Change::BackupTarget));
        unsent.extend(changed_keys(&old.networks, &new.networks).into_iter().map(Change::Network));
        unsent.extend(changed_keys(&old.standbys, &new.standbys).into_iter().map(Change::Standby));
        let stacks = changed_keys(&old.releases, &new.releases).into_iter();
        let stacks = BTreeSet::from_iter(stacks.chain(changed_keys(&old.previews, &new.previews)));
        unsent.extend(stacks.into_iter().map(Change::Stack));
        unsent.extend(services.into_iter().map(Change::Service));
        unsent.extend(new.audit_log.events_from(old.version + 1).map(|event| Change::Event(Box::new(event.clone()))));
    }

    /// Returns the tasks that changed since `old`, or that wait for another reason now.
    fn changed_tasks(&mut self, old: &State) -> Vec<TaskId> {
        let mut changed = Vec::new();
        for (before, after) in old.tasks.changes(&self.state.tasks) {
            let Some(task) = after.or(before) else { continue };
            changed.push(task.id);
            if after.is_some_and(pending_reason::is_pending) {
                self.pending.insert(task.id);
            } else {
                self.pending.remove(&task.id);
            }
        }

        let pending = self.pending.iter().filter_map(|id| self.state.tasks.get(id)).map(Arc::as_ref);
        let reasons = pending_reason::explain(&self.state, pending).into_iter().map(|(id, reason)| (id, reason.text));
        changed.extend(replace_map(&mut self.reasons, reasons.collect()));
        changed
    }

    /// Returns the next chunk of changes. It is empty if there are none.
    pub fn next_message(&mut self) -> ClusterUpdate {
        let mut update = ClusterUpdate::default();
        let mut bytes = 0;
        while bytes < CHUNK_BYTES
            && let Some(change) = self.unsent.pop_front()
        {
            bytes += self.write(change, &mut update);
        }

        let is_scoped = !std::ptr::eq(self.state.whole(), Arc::as_ptr(&self.state));
        ClusterUpdate { version: self.state.version, partial: !self.is_sent(), is_scoped, ..update }
    }

    /// Adds `change` to `update`, and returns its approximate size in bytes.
    fn write(&self, change: Change, update: &mut ClusterUpdate) -> usize {
        let state = &self.state;
        match change {
            Change::Cluster => nodes::public_cluster(state).map_or(0, |it| update.cluster.insert(it).encoded_len()),
            Change::Node(id) => put(id, state.nodes.get(&id), &mut update.nodes, &mut update.removed_nodes),
            Change::Service(id) => put(id, state.services.get(&id), &mut update.services, &mut update.removed_services),
            Change::Network(id) => put(id, state.networks.get(&id), &mut update.networks, &mut update.removed_networks),
            Change::Standby(id) => {
                let standby = state.standbys.get(&id).map(Arc::as_ref).filter(|it| it.is_wanted());
                put(id, standby, &mut update.standbys, &mut update.removed_standbys)
            }
            Change::Repository(id) => {
                let status = state.backups.repositories.get(&id).map(|it| it.summary());
                put(id, status.as_ref(), &mut update.repositories, &mut update.removed_repositories)
            }
            Change::BackupTarget(name) => {
                let target = state.backups.targets.get(&name).map(|it| &it.target);
                put(name, target, &mut update.backup_targets, &mut update.removed_backup_targets)
            }
            Change::Stack(name) => {
                let summary = state.stack_summary(&name);
                put(name, summary.as_ref(), &mut update.stacks, &mut update.removed_stacks)
            }
            Change::Task(id) => {
                let delay = self.delays.get(&id).map(ErrorText::public);
                let reason_bytes = delay.as_ref().or(self.reasons.get(&id)).map_or(0, |reason| {
                    pending_reason::write(id, reason, &mut update.waiting, &mut update.public_waiting)
                });
                let task = state.tasks.get(&id).map(Arc::as_ref);
                put(id, task, &mut update.tasks, &mut update.removed_tasks) + reason_bytes
            }
            Change::Certificate(host) => match self.certificates.get(&host) {
                Some(status) => update.certificates.entry(host).or_insert(status.clone().into()).encoded_len(),
                None => push(&mut update.removed_certificates, host),
            },
            Change::Event(event) => push(&mut update.events, (*event).into()),
        }
    }
}

/// Adds an object to `changed`, or its ID to `removed` if it no longer exists. Returns the size in bytes.
fn put<M: Clone, W: Message + From<M>>(
    id: impl ToString,
    object: Option<&M>,
    changed: &mut Vec<W>,
    removed: &mut Vec<String>,
) -> usize {
    match object {
        Some(object) => push(changed, object.clone().into()),
        None => push(removed, id.to_string()),
    }
}

fn push<W: Message>(list: &mut Vec<W>, item: W) -> usize {
    let bytes = item.encoded_len();
    list.push(item);
    bytes
}

fn changed_keys<K: Ord + Clone, V: PartialEq>(old: &OrdMap<K, V>, new: &OrdMap<K, V>) -> Vec<K> {
    let keys = old.diff(new).map(|item| match item {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) => key.clone(),
        DiffItem::Update { new: (key, _), .. } => key.clone(),
    });
    keys.collect()
}

/// Replaces `map`, and returns the keys that were added, changed or removed.
fn replace_map<K: Ord + Clone, V: PartialEq>(map: &mut BTreeMap<K, V>, new: BTreeMap<K, V>) -> BTreeSet<K> {
    if *map == new {
        return BTreeSet::new();
    }
    let old = std::mem::replace(map, new);
    old.keys().chain(map.keys()).filter(|key| old.get(*key) != map.get(*key)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use model::{Health, RouteSpec, ServiceSpec};

    use super::*;
    use crate::test_fixture::{TestCluster, replicas, service, stack};

    fn world_with(spec: ServiceSpec) -> TestCluster {
        let mut world = TestCluster::new(1);
        world.up(stack([spec])).unwrap();
        world.reconcile();
        world
    }

    fn advance(diff: &mut ClusterDiff, state: &State) -> ClusterUpdate {
        diff.advance(Arc::new(state.clone()), BTreeMap::new());
        diff.next_message()
    }

    #[test]
    fn sends_everything_once_and_then_only_changes() {
        let mut world = world_with(ServiceSpec { mode: replicas(20), ..service("web") });
        let mut diff = ClusterDiff::default();
        let first = advance(&mut diff, &world.state);
        assert_eq!((first.nodes.len(), first.services.len(), first.tasks.len()), (1, 1, 20));
        assert_eq!(first.events.len(), world.state.audit_log.events().count());

        world.run(&world.tasks("web")[3], Health::None);
        let empty = ClusterUpdate { version: world.state.version, ..ClusterUpdate::default() };
        let tasks = vec![world.tasks("web").remove(3).into()];
        assert_eq!(advance(&mut diff, &world.state), ClusterUpdate { tasks, ..empty.clone() });
        assert_eq!(advance(&mut diff, &world.state), empty);

        let last = advance(&mut diff, &State::default());
        assert_eq!((last.removed_nodes.len(), last.removed_services.len(), last.removed_tasks.len()), (1, 1, 20));
    }

    #[test]
    fn splits_a_large_update_into_chunks() {
        let mut spec = ServiceSpec { mode: replicas(50), ..service("web") };
        spec.container.labels.insert("large".into(), "x".repeat(10_000));
        let mut diff = ClusterDiff::default();
        let mut chunks = vec![advance(&mut diff, &world_with(spec).state)];
        while chunks.last().unwrap().partial {
            chunks.push(diff.next_message());
        }
        assert!(chunks.iter().all(|chunk| chunk.encoded_len() < 2 * CHUNK_BYTES));
        assert_eq!(chunks.iter().map(|chunk| chunk.tasks.len()).sum::<usize>(), 50);
    }

    #[test]
    fn sends_a_task_again_when_its_reason_changes() {
        let mut spec = service("web");
        spec.placement.constraints = vec!["node.labels.disk==ssd".parse().unwrap()];
        let world = world_with(spec);
        let mut diff = ClusterDiff::default();
        let first = advance(&mut diff, &world.state);
        let task = world.task("web").id;
        assert!(first.waiting.contains_key(&task.to_string()));
        diff.advance(diff.state.clone(), [(task, "delayed".into())].into());
        let delayed = diff.next_message();
        assert_eq!((delayed.tasks, delayed.waiting[&task.to_string()].as_str()), (first.tasks, "delayed"));
        assert_eq!(advance(&mut diff, &world.state).waiting, first.waiting);
    }

    #[test]
    fn follows_the_certificates_of_routes() {
        let mut world = world_with(service("web"));
        let mut diff = ClusterDiff::default();
        advance(&mut diff, &world.state);
        world.update("web", |spec| spec.routes = vec![RouteSpec { target: 80, ..RouteSpec::named("shop.test") }]);
        assert!(advance(&mut diff, &world.state).certificates.contains_key("shop.test"));
        world.update("web", |spec| spec.routes.clear());
        assert_eq!(advance(&mut diff, &world.state).removed_certificates, ["shop.test"]);
    }

    #[test]
    fn omits_the_keys_of_the_cluster() {
        let mut world = TestCluster::joined();
        world.state.cluster_mut().identity.as_mut().unwrap().ca_key = model::SecretData::new(b"private".to_vec());
        let sent = advance(&mut ClusterDiff::default(), &world.state).cluster.unwrap();
        assert!(sent.identity.unwrap().ca_key.is_empty());
    }
}
