//! Lists a stack's releases, waits for their verdicts, and rolls back to one of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::control::{
    FieldDiff as WireDifference, GetReleaseRequest, ListReleasesResponse, PlanAction, ReleaseSummary,
    RollbackStackRequest, RollbackStackResponse, ServicePlan,
};
use model::access::ReadScope;
use model::{FieldDiff, Release, ReleaseStatus, SecretData, ServiceSpec};
use tonic::Status;

use super::{ControlApi, Overrides, to_status, wait_until};
use crate::raft::store::id_source;
use crate::state::{Command, State};

/// How long one call waits for a verdict. The client then calls again, and so reaches a new leader.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Lists the stack's releases, each with its changes from the previous release.
pub fn list(state: &State, stack: &str) -> ListReleasesResponse {
    let releases = || state.releases.get(stack).into_iter().flatten();
    // A release that was undone as a whole is not what the next one has changed.
    let in_effect = releases().scan(None, |last, release| {
        let is_undone = release.status == ReleaseStatus::RolledBack && release.kept.is_empty();
        *last = if is_undone { *last } else { Some(release) };
        Some(*last)
    });
    let before = std::iter::once(None).chain(in_effect);
    let describe = |(release, before): (&Arc<Release>, Option<&Arc<Release>>)| ReleaseSummary {
        services: match before {
            Some(before) => changes(&before.services, &release.services),
            None if release.number == 1 => changes(&[], &release.services),
            // What it has changed is no longer stored.
            None => Vec::new(),
        },
        ..summary(release)
    };
    ListReleasesResponse {
        releases: releases().zip(before).map(describe).collect(),
        installed: state.is_installed(stack),
    }
}

/// Describes a release, without its changes.
fn summary(release: &Release) -> ReleaseSummary {
    let (failure, public_failure) = release.failure.clone().map(model::ErrorText::into_parts).unwrap_or_default();
    ReleaseSummary {
        stack: release.stack.clone(),
        number: release.number,
        at: release.at.0,
        actor: release.actor.clone(),
        rollback_of: release.rollback_of,
        services: Vec::new(),
        status: api::types::ReleaseStatus::from(release.status).into(),
        failure,
        public_failure,
        kept: release.kept.clone(),
        source: release.source.clone().map(Into::into),
    }
}

/// Returns the number of the stack's newest release, or 0 if it has none.
pub fn newest_number(state: &State, stack: &str) -> u64 {
    state.newest_release(stack).map_or(0, |release| release.number)
}

fn find<'a>(state: &'a State, stack: &str, number: u64) -> Option<&'a Release> {
    state.releases_of(stack).find(|release| release.number == number)
}

fn not_found(stack: &str, number: u64) -> Status {
    Status::not_found(format!("stack {stack} has no release {number}; `orca stack history {stack}` lists its releases"))
}

/// Returns one release of the stack, or `NotFound` if it never existed or is no longer retained.
pub fn get(state: &State, stack: &str, number: u64) -> Result<Release, Status> {
    find(state, stack, number).cloned().ok_or_else(|| not_found(stack, number))
}

/// Describes a release once it is no longer running, or after [`WAIT_TIMEOUT`].
pub async fn wait(api: &ControlApi, scope: &ReadScope, request: GetReleaseRequest) -> Result<ReleaseSummary, Status> {
    let GetReleaseRequest { stack, number } = request;
    if !scope.includes(Some(stack.as_str())) {
        return Err(not_found(&stack, number));
    }

    let has_verdict = |state: &State| find(state, &stack, number).is_none_or(|it| it.status != ReleaseStatus::Running);
    tokio::select! {
        () = wait_until(api, WAIT_TIMEOUT, has_verdict) => {}
        () = api.store.stopped() => return Err(Status::unavailable("this manager has stopped")),
    }

    find(&api.store.snapshot(), &stack, number).map(summary).ok_or_else(|| not_found(&stack, number))
}

fn changes(before: &[ServiceSpec], after: &[ServiceSpec]) -> Vec<ServicePlan> {
    let by_name = |specs: &[ServiceSpec]| -> BTreeMap<String, ServiceSpec> {
        specs.iter().map(|spec| (spec.name.clone(), spec.clone())).collect()
    };
    let before = by_name(before);
    let after = by_name(after);
    let plan = |name: &String, action: PlanAction, differences: Vec<FieldDiff>, image: &str| ServicePlan {
        name: name.clone(),
        action: action.into(),
        differences: differences.into_iter().map(diff_to_proto).collect(),
        image: image.to_owned(),
        ..ServicePlan::default()
    };

    let mut changes = Vec::new();
    for (name, spec) in &after {
        let image = &spec.container.image;
        match before.get(name) {
            None => changes.push(plan(name, PlanAction::Created, Vec::new(), image)),
            Some(old) if old != spec => {
                changes.push(plan(name, PlanAction::Updated, old.differences(spec), image));
            }
            Some(_) => {}
        }
    }

    let removed = before.iter().filter(|(name, _)| !after.contains_key(*name));
    changes.extend(removed.map(|(name, spec)| plan(name, PlanAction::Removed, Vec::new(), &spec.container.image)));
    changes
}

/// Returns the release that a rollback without a number restores, or `None` if the managers have already undone the
/// newest one.
///
/// Fails if the newest release is itself a rollback, so that the second of two concurrent rollbacks does not undo the
/// first.
fn default_target(state: &State, stack: &str) -> Result<Option<u64>, Status> {
    let Some(newest) = state.newest_release(stack) else {
        return Err(Status::failed_precondition(format!("stack {stack} has no previous release")));
    };
    if newest.status == ReleaseStatus::RolledBack {
        return Ok(None);
    }

    let hint = format!("specify a release: `orca stack history {stack}` lists them");
    if newest.rollback_of > 0 {
        let message = format!("stack {stack} was already rolled back to release {}; {hint}", newest.rollback_of);
        return Err(Status::failed_precondition(message));
    }

    match state.rollback_target(stack) {
        Some(target) => Ok(Some(target.number)),
        None if newest.number == 1 => {
            Err(Status::failed_precondition(format!("stack {stack} has no previous release")))
        }
        None => Err(Status::failed_precondition(format!("no earlier release of stack {stack} has succeeded; {hint}"))),
    }
}

/// Returns the release that `request` restores, or `None` if there is nothing to do.
pub fn rollback_target(state: &State, request: &RollbackStackRequest) -> Result<Option<u64>, Status> {
    let number = if request.release == 0 { default_target(state, &request.stack)? } else { Some(request.release) };
    if let Some(release) = number.and_then(|number| find(state, &request.stack, number))
        && request.secrets() != api::types::RollbackSecrets::Keep
    {
        check_secrets_are_stored(state, release)?;
    }
    Ok(number)
}

/// Rejects a rollback that would silently combine `release` with today's value of a secret.
fn check_secrets_are_stored(state: &State, release: &Release) -> Result<(), Status> {
    let lost = release.secrets.iter().filter(|(_, id)| state.secret(**id).is_none());
    let names = Vec::from_iter(lost.map(|(name, _)| name.as_str()));
    if names.is_empty() {
        return Ok(());
    }

    Err(Status::failed_precondition(format!(
        "the values of {} in release {} are no longer stored. Add `--keep-secrets` to keep today's secrets",
        names.join(", "),
        release.number
    )))
}

/// Converts the request to the command that restores `release`.
pub fn rollback_command(request: &RollbackStackRequest, release: u64) -> Result<Command, Status> {
    let secrets = api::types::RollbackSecrets::try_from(request.secrets)
        .map_err(|_| Status::invalid_argument(format!("invalid policy for secrets {}", request.secrets)))?;
    let ids = id_source().map_err(|error| to_status(&error))?;
    Ok(Command::RollbackStack { stack: request.stack.clone(), release, secrets: secrets.into(), ids })
}

/// Rolls a stack back to the given release, or to the [default](default_target) if `release` is 0.
pub async fn rollback(api: &ControlApi, request: RollbackStackRequest) -> Result<RollbackStackResponse, Status> {
    let stack = request.stack.as_str();
    api.check_stack(stack)?;
    let state = api.store.snapshot();

    // Do not pick a target again when retrying a request that was already applied.
    if api.is_already_applied() {
        let state = api.store.snapshot();
        let restored = state.newest_release(stack).map(|it| it.rollback_of).filter(|number| *number > 0);
        let release = if request.release > 0 { request.release } else { restored.unwrap_or_default() };
        return Ok(response(&state, stack, release));
    }

    let Some(release) = rollback_target(&state, &request)? else {
        let restored = state.last_good_release(stack).map_or(0, |release| release.number);
        return Ok(RollbackStackResponse { was_undone: true, ..response(&state, stack, restored) });
    };

    let commands = Overrides::of_rollback(&request).with(vec![rollback_command(&request, release)?]);
    let applied = api.propose_all(commands).await?;

    let mut reply = response(&applied.after, stack, release);
    for name in find(&applied.before, stack, release).into_iter().flat_map(|release| release.secrets.keys()) {
        if secret_value(&applied.before, name) != secret_value(&applied.after, name) {
            reply.restored_secrets.push(name.clone());
        }
    }
    Ok(reply)
}

fn response(state: &State, stack: &str, release: u64) -> RollbackStackResponse {
    RollbackStackResponse { release, version: state.version, newest: newest_number(state, stack), ..Default::default() }
}

fn secret_value<'a>(state: &'a State, name: &str) -> Option<&'a SecretData> {
    state.secret_named(name).map(|secret| &secret.spec.data)
}

/// Converts a field difference to protobuf.
pub fn diff_to_proto(FieldDiff { key, values }: FieldDiff) -> WireDifference {
    let (before, after) = values.unzip();
    WireDifference { key: key.into_owned(), before, after }
}

#[cfg(test)]
mod tests {
    use model::TaskState;

    use super::*;
    use crate::state::IdSource;
    use crate::test_fixture::{STACK, TestCluster, replicas, rolling, stack};

    /// One day in nanoseconds.
    const DAY: i64 = 86_400_000_000_000;

    fn start_deploy(world: &mut TestCluster, image: &str) {
        let mut web = rolling("web", |_| ());
        web.container.image = image.into();
        world.up_with(stack([web]), |apply| apply.keep_replicas = vec!["web".into()]).unwrap();
    }

    fn deploy(world: &mut TestCluster, image: &str, works: bool) {
        start_deploy(world, image);
        if !works {
            world.reconcile();
            let task = world.live("web").into_iter().find(|task| task.spec.container.image == image).unwrap();
            world.report(&task, TaskState::Rejected, |_| ());
            world.reconcile();
            return;
        }
        world.finish();
    }

    #[test]
    fn default_rollback_target_is_the_last_release_that_succeeded() {
        let mut world = TestCluster::new(1);
        assert!(default_target(&world.state, STACK).is_err());
        for (image, works, set_by) in
            [("one", true, DAY), ("two", true, DAY), ("three", false, DAY), ("four", false, -DAY)]
        {
            world.shift_clock(set_by);
            deploy(&mut world, image, works);
        }

        assert_eq!(default_target(&world.state, STACK).unwrap(), Some(2));
        ["five", "six"].iter().for_each(|image| start_deploy(&mut world, image));
        assert_eq!(default_target(&world.state, STACK).unwrap(), Some(2), "release 5 was replaced");
        let ids = IdSource::new(world.ids.next_id());
        world.apply([Command::RollbackStack { stack: STACK.into(), release: 2, secrets: Default::default(), ids }]);
        world.finish();

        let error = default_target(&world.state, STACK).unwrap_err();
        assert!(error.message().contains("was already rolled back to release 2"), "{error}");
        deploy(&mut world, "eight", true);
        assert_eq!(default_target(&world.state, STACK).unwrap(), Some(7), "the rollback has succeeded");
    }

    #[test]
    fn file_that_returns_to_the_running_release_changes_nothing_and_settles_the_failure() {
        let release = |image: &str| {
            let mut web = rolling("web", |config| config.failure_action = model::FailureAction::Auto);
            web.container.image = image.into();
            stack([web])
        };
        let mut world = TestCluster::new(1);
        world.up(release("one")).unwrap();
        world.finish();

        world.up(release("two")).unwrap();
        world.reconcile();
        let task = world.live("web").into_iter().find(|task| task.spec.container.image == "two").unwrap();
        world.report(&task, TaskState::Rejected, |_| ());
        world.finish();
        assert!(world.service("web").update.as_ref().unwrap().state.is_rollback());

        world.up(release("one")).unwrap();
        assert_eq!(world.service("web").update, None);

        let changed = Vec::from_iter(list(&world.state, STACK).releases.iter().map(|it| it.services.len()));
        assert_eq!(changed, [1, 1, 0]);

        world.state.releases.get_mut(STACK).unwrap().pop_front();
        assert_eq!(list(&world.state, STACK).releases[0].services, [], "its predecessor is no longer kept");
    }

    #[test]
    fn rollback_to_a_lost_secret_must_keep_the_current_ones() {
        let mut world = TestCluster::new(1);
        deploy(&mut world, "one", true);
        deploy(&mut world, "two", true);
        let mut request = RollbackStackRequest { stack: STACK.into(), ..Default::default() };
        assert_eq!(rollback_target(&world.state, &request).unwrap(), Some(1));

        let first = world.state.releases.get_mut(STACK).unwrap().front_mut().unwrap();
        Arc::make_mut(first).secrets.insert("shop_key".into(), model::SecretId::from_random(7));
        for secrets in [api::types::RollbackSecrets::Auto, api::types::RollbackSecrets::Restore] {
            request.secrets = secrets.into();
            let error = rollback_target(&world.state, &request).unwrap_err();
            assert!(error.message().contains("shop_key in release 1 are no longer stored"), "{error}");
        }

        request.secrets = api::types::RollbackSecrets::Keep.into();
        assert_eq!(rollback_target(&world.state, &request).unwrap(), Some(1));
    }

    #[test]
    fn release_that_the_managers_have_undone_needs_no_rollback() {
        let mut world = TestCluster::new(1);
        ["one", "two"].iter().for_each(|image| deploy(&mut world, image, true));
        let newest = world.state.releases.get_mut(STACK).unwrap().back_mut().unwrap();
        Arc::make_mut(newest).status = ReleaseStatus::RolledBack;

        let request = |release| RollbackStackRequest { stack: STACK.into(), release, ..Default::default() };
        assert_eq!(rollback_target(&world.state, &request(0)).unwrap(), None);
        assert_eq!(rollback_target(&world.state, &request(1)).unwrap(), Some(1));
    }

    #[test]
    fn stack_is_installed_from_its_first_success_until_its_removal() {
        let mut world = TestCluster::new(1);
        assert!(!list(&world.state, STACK).installed);
        deploy(&mut world, "one", false);
        assert!(!list(&world.state, STACK).installed);

        deploy(&mut world, "two", true);
        assert!(list(&world.state, STACK).installed);
        deploy(&mut world, "three", false);
        assert!(list(&world.state, STACK).installed);

        world.apply([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
        assert!(!list(&world.state, STACK).installed);
    }

    #[test]
    fn late_crash_does_not_undo_the_first_release() {
        let mut world = TestCluster::new(1);
        deploy(&mut world, "one", true);
        world.shift_clock(DAY);
        for task in world.live("web") {
            world.exit(&task, TaskState::Failed, 1);
        }
        assert!(list(&world.state, STACK).installed);
    }

    #[test]
    fn earlier_release_keeps_its_specs() {
        let mut world = TestCluster::new(1);
        ["one", "two"].iter().for_each(|image| deploy(&mut world, image, true));
        assert_eq!(get(&world.state, STACK, 1).unwrap().services[0].container.image, "one");
        assert_eq!(get(&world.state, STACK, 3).unwrap_err().code(), tonic::Code::NotFound);
    }

    #[test]
    fn manual_scaling_does_not_create_release() {
        let mut world = TestCluster::new(1);
        let scale = |world: &mut TestCluster, count| {
            world.update("web", |spec| spec.mode = replicas(count));
            world.finish();
        };
        deploy(&mut world, "one", true);
        scale(&mut world, 2);
        deploy(&mut world, "one", true);
        assert_eq!(world.state.releases[STACK].len(), 1);

        deploy(&mut world, "two", false);
        deploy(&mut world, "one", true);
        let error = default_target(&world.state, STACK).unwrap_err();
        assert!(error.message().contains("no earlier release of stack shop has succeeded"), "{error}");
    }
}
