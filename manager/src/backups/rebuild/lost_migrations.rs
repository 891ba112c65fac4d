//! Repeats the migrations whose results the data of a rebuilt cluster may lack.

use std::collections::{BTreeMap, BTreeSet};

use model::{BackupContent, ClusterVolume, Need, NeedKind, Service, ServiceId, SurvivingVolumes, TaskState, Timestamp};

use crate::state::State;
use crate::state::rebuild::{Rebuild, pinned_volumes};

/// Makes each migration run again that has finished after the data of a volume that it can reach, and lets its
/// dependents wait for it. Other jobs may have effects outside the cluster, so they only get a note.
pub(super) fn repeat(saved: &State, state: &mut State, plan: &mut Rebuild, surviving: &SurvivingVolumes) {
    let dates = data_dates(saved, state, plan, surviving);
    let has_dumps = plan.volumes.values().flatten().any(|(repository, backup)| {
        let backups = saved.backups.repositories.get(repository).into_iter().flat_map(|it| &it.backups);
        backups.filter(|it| it.id == *backup).any(|it| it.content == BackupContent::Dump)
    });
    let is_lost = |job: &&Service| {
        let completed = saved.tasks_of(job.id).filter(|task| task.status.state == TaskState::Complete);
        let Some(finished_at) = completed.map(|task| task.meta.updated_at).max() else { return false };
        dates.iter().any(|(user, date)| *date <= finished_at && can_reach(job, user))
    };

    let jobs = saved.services.values().filter(|it| runs_once(saved, it) && !it.removing && !it.spec.is_derived());
    let (migrations, others): (Vec<&Service>, Vec<&Service>) =
        jobs.filter(is_lost).partition(|job| saved.has_completion_dependents(job));

    plan.note(
        "These migrations are newer than the data, so they run again before their dependents start. If one fails or \
         is paused, deploy its stack again",
        migrations.iter().map(|it| it.spec.name.clone()),
    );
    plan.note(
        "These jobs are newer than the data, and run again only with `orca service update --force SERVICE`",
        others.iter().map(|it| it.spec.name.clone()),
    );

    plan.note(
        "Loading a dump undoes these migrations, so run `orca service update --force SERVICE` afterwards for",
        migrations.iter().filter(|_| has_dumps).map(|it| it.spec.name.clone()),
    );

    for migration in &migrations {
        // The orphaned task of a dependency would count as started.
        let dependencies = Vec::from_iter(saved.dependencies_of(migration));
        dependencies.iter().filter(|it| is_server(saved, it)).for_each(|it| drop_tasks(state, it));
        start_after(state, migration, &dependencies);
    }

    let held = with_dependents(saved, &migrations);
    for service in held.values().filter(|it| is_server(saved, it)) {
        let awaited = Vec::from_iter(saved.dependencies_of(service).filter(|it| held.contains_key(&it.id)));
        start_after(state, service, &awaited);
    }
}

fn runs_once(saved: &State, service: &Service) -> bool {
    !service.is_scheduled() && (service.spec.mode.is_job() || saved.has_completion_dependents(service))
}

/// Returns whether `service` is a swarm service that keeps running. The containers of a project always wait for their
/// dependencies.
fn is_server(saved: &State, service: &Service) -> bool {
    service.spec.is_swarm() && !service.is_scheduled() && !runs_once(saved, service)
}

/// Returns the services that use volumes, each with the time of the data that a volume will have.
fn data_dates<'a>(
    saved: &'a State,
    state: &State,
    plan: &Rebuild,
    surviving: &SurvivingVolumes,
) -> Vec<(&'a Service, Timestamp)> {
    let mut dates = Vec::new();
    for copy in state.volumes.values() {
        let is_restored = plan.volumes.contains_key(&(copy.name.clone(), copy.node));
        let restored = is_restored.then(|| plan.backup_time(saved, copy));
        let kept = surviving.get(&copy.name).map(|volume| volume.as_of);

        // If there are both, the operator chooses.
        let date = restored.into_iter().chain(kept).min().unwrap_or(Timestamp::NEVER);
        dates.extend(users(saved, copy).into_iter().map(|service| (service, date)));
    }
    dates
}

fn users<'a>(saved: &'a State, copy: &ClusterVolume) -> Vec<&'a Service> {
    let bound = BTreeSet::from_iter(saved.volume_users(copy).map(|user| &user.service));
    let node = saved.nodes.get(&copy.node);
    let is_user = |service: &&Service| {
        bound.contains(&service.spec.name) || node.is_some_and(|it| pinned_volumes(service, it).contains(&copy.name))
    };
    saved.services.values().filter(is_user).collect()
}

/// Returns whether `other` is `job`, is in its stack, or is on one of its networks.
fn can_reach(job: &Service, other: &Service) -> bool {
    let stack = |service: &Service| service.spec.stack.as_ref().map(|member| member.stack.clone());
    job.id == other.id
        || stack(job).is_some_and(|own| Some(own) == stack(other))
        || job.attachments().any(|own| other.attachments().any(|it| it.network == own.network))
}

/// Returns `migrations`, and the swarm services that depend on them, directly or through each other.
fn with_dependents<'a>(saved: &'a State, migrations: &[&'a Service]) -> BTreeMap<ServiceId, &'a Service> {
    let mut found = BTreeMap::new();
    let mut open = migrations.to_vec();
    while let Some(next) = open.pop() {
        if found.insert(next.id, next).is_none() {
            let stack = next.spec.stack.iter().flat_map(|member| saved.services_of_stack(&member.stack));
            open.extend(stack.filter(|it| is_server(saved, it) && it.spec.depends_on.contains_key(next.spec.key())));
        }
    }
    found
}

fn drop_tasks(state: &mut State, service: &Service) {
    for id in Vec::from_iter(state.tasks_of(service.id).map(|task| task.id)) {
        state.drop_task(id);
    }
}

/// Makes `service` start as in its first deployment, once it is the turn of `awaited`.
fn start_after(state: &mut State, service: &Service, awaited: &[&Service]) {
    drop_tasks(state, service);
    let Some(mut next) = state.services.get(&service.id).filter(|it| it.spec.is_swarm()).cloned() else { return };

    next.started_version = 0;
    for other in awaited {
        next.needs.entry(other.id).or_insert(Need { spec_version: other.stable_version(), kind: NeedKind::Condition });
    }
    state.put_service(next);
}
