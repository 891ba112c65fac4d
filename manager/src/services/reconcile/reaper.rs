//! Garbage collection of terminated tasks, and of stack objects that are no longer used.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{ConfigId, ContainerSpec, NetworkMode, SecretId, Service, SlotKey, Task, TaskState, Timestamp};

use super::Plan;
use super::task::{is_terminated, shows_home};
use crate::state::{Command, State};

/// Deletes the removed tasks and the excess history among `tasks`, which must be all tasks of their slots.
pub fn reap_tasks<'a>(state: &State, service: &Service, tasks: impl Iterator<Item = &'a Task>, plan: &mut Plan) {
    let delete = |task: &Task| Command::DeleteTask { task: task.id, expected_version: task.meta.version };
    // Each slot keeps its newest shut-down tasks, up to the cluster's task history limit.
    let history_limit = state.cluster.as_ref().map_or(0, |cluster| cluster.spec.task_history) as usize;

    // For a scheduled job, the limit applies to the attempts of each run. An idle service keeps its last task.
    let history_limit = history_limit.max(usize::from(service.is_scheduled() || service.spec.autoscale.is_some()));
    let mut by_slot: BTreeMap<(SlotKey, Option<u64>), Vec<&Task>> = BTreeMap::new();
    for task in tasks {
        match task.desired {
            TaskState::Remove if task.status.state.is_terminal() || task.node.is_none() => {
                plan.commands.push(delete(task));
            }
            TaskState::Shutdown if is_terminated(task) && task.node.is_none() => plan.commands.push(delete(task)),
            TaskState::Shutdown if is_terminated(task) => {
                by_slot.entry((task.slot_key(), task.run.filter(|_| service.is_scheduled()))).or_default().push(task)
            }
            _ => {}
        }
    }

    for tasks in by_slot.values_mut().filter(|tasks| tasks.len() > history_limit) {
        tasks.sort_by_key(|task| (std::cmp::Reverse(task.meta.created_at), task.id));
        // The last task answers for the slot's storage, and the last that has started shows where its data is.
        let is_asked = tasks.first().is_some_and(|it| service.started_on(it.slot_key()).is_some());
        let at_home = tasks.iter().find(|it| shows_home(it)).map(|it| it.id);
        let excess = tasks.iter().skip(history_limit.max(is_asked.into())).filter(|it| Some(it.id) != at_home);
        plan.commands.extend(excess.map(|task| delete(task)));
    }
}

/// How long a former service is kept. Watchtower removes all outdated containers before it creates the first copy.
const FORMER_SERVICE_LIFETIME: Duration = Duration::from_secs(3600);

/// Deletes the former services that have expired, unless their backups continue.
pub fn forget_services(state: &State, now: Timestamp, plan: &mut Plan) {
    let mut scratch = plan.scratch();
    for (name, former) in &state.former_services {
        let has_backups = state.continued_backups(former).next().is_some();
        if !has_backups && scratch.has_elapsed(former.meta.updated_at, FORMER_SERVICE_LIFETIME, now) {
            plan.commands.push(Command::ForgetService { name: name.clone() });
        }
    }
    plan.other_wake = plan.other_wake.into_iter().chain(scratch.wake_at).min();
}

/// The networks, secrets and configs that services or tasks reference.
#[derive(Default)]
struct References<'a> {
    networks: BTreeSet<&'a str>,
    secrets: BTreeSet<SecretId>,
    configs: BTreeSet<ConfigId>,
}

impl<'a> References<'a> {
    /// Adds the objects that containers reference. A reference without an ID resolves to the object that currently
    /// has that name.
    fn add(&mut self, state: &State, containers: impl Iterator<Item = &'a ContainerSpec>, network: &'a NetworkMode) {
        self.networks.extend(network.attachments().iter().map(|attachment| attachment.network.as_str()));
        for container in containers {
            let secrets = container.secrets.iter();
            self.secrets
                .extend(secrets.filter_map(|file| file.id.or_else(|| Some(state.secret_named(&file.secret)?.id))));
            self.add_configs(state, container);
        }
    }

    fn add_configs(&mut self, state: &State, container: &ContainerSpec) {
        let configs = container.configs.iter();
        self.configs.extend(configs.filter_map(|file| file.id.or_else(|| Some(state.config_named(&file.config)?.id))));
    }

    /// Returns commands that remove the unreferenced objects.
    fn remove_unreferenced(&self, state: &State) -> Vec<Command> {
        let networks = state.networks.values().filter(|network| network.spec.stack.is_some());
        let networks = networks.filter(|network| !self.networks.contains(network.spec.name.as_str()));
        let secrets = state.secrets.values().filter(|secret| secret.superseded || secret.spec.stack.is_some());
        let secrets = secrets.filter(|secret| !self.secrets.contains(&secret.id));
        let configs = state.configs.values().filter(|config| config.superseded || config.spec.stack.is_some());
        let configs = configs.filter(|config| !self.configs.contains(&config.id));
        let networks = networks.map(|it| Command::RemoveNetwork { network: it.id, expected_version: it.meta.version });
        let secrets = secrets.map(|it| Command::RemoveSecret { secret: it.id, expected_version: it.meta.version });
        let configs = configs.map(|it| Command::RemoveConfig { config: it.id, expected_version: it.meta.version });
        networks.chain(secrets).chain(configs).collect()
    }
}

/// Removes networks, secrets and configs that nothing references, if they belong to a stack or are superseded. An
/// unused stack object is a leftover, because a stack creates its objects together with their services.
pub fn reap_unused(state: &State, plan: &mut Plan) {
    let mut used = References::default();
    if used.remove_unreferenced(state).is_empty() {
        return;
    }

    // Also keep the objects that a rollback would need.
    state.service_specs().for_each(|spec| used.add(state, spec.containers(), &spec.network));
    for spec in state.release_specs() {
        let secrets = spec.secret_files().filter_map(|file| state.secret_named(&file.secret));
        used.secrets.extend(secrets.map(|secret| secret.id));
        spec.containers().for_each(|container| used.add_configs(state, container));
    }

    for former in state.former_services.values() {
        used.add(state, former.spec.containers(), &NetworkMode::None);
        used.secrets.extend(former.spec.route_secrets().filter_map(|name| Some(state.secret_named(name)?.id)));
    }

    let of_routes = state.service_specs().chain(state.release_specs()).flat_map(|spec| spec.route_secrets());
    used.secrets.extend(of_routes.filter_map(|name| Some(state.secret_named(name)?.id)));
    used.secrets.extend(state.releases.values().flatten().flat_map(|release| release.secrets.values()));
    used.secrets.extend(state.service_specs().flat_map(|spec| spec.backend_ca_ids()));

    // Tasks may still use an older spec. There are many tasks, so scan them only if something appears to be
    // unreferenced.
    if !used.remove_unreferenced(state).is_empty() {
        for task in state.tasks.values() {
            used.add(state, task.spec.containers(), &task.spec.network);
            used.secrets.extend(&task.spec.backend_cas);
        }
        plan.commands.extend(used.remove_unreferenced(state));
    }
}
