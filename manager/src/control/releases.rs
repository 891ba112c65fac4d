//! Lists a stack's releases and rolls back to one of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::control::{
    ListReleasesResponse, PlanAction, ReleaseSummary, RollbackStackRequest, RollbackStackResponse, ServicePlan,
};
use model::{FieldDiff, Release, ServiceSpec};
use tonic::Status;

use super::plan::diff_to_proto;
use super::{ControlApi, to_status};
use crate::state::{Command, State};
use crate::store::id_source;

/// Lists the stack's releases, each with its changes from the previous release.
pub fn list(state: &State, stack: &str) -> ListReleasesResponse {
    let releases = || state.releases.get(stack).into_iter().flatten();
    let before = std::iter::once(None).chain(releases().map(Some));
    let summary = |(release, before): (&Arc<Release>, Option<&Arc<Release>>)| ReleaseSummary {
        number: release.number,
        at: release.at.0,
        actor: release.actor.clone(),
        rollback_of: release.rollback_of,
        services: changes(before.map_or(&[][..], |before| &before.services[..]), &release.services),
    };
    ListReleasesResponse {
        releases: releases().zip(before).map(summary).collect(),
        installed: state.is_installed(stack),
    }
}

/// Returns one release of the stack, or `NotFound` if it never existed or is no longer retained.
pub fn get(state: &State, stack: &str, number: u64) -> Result<Release, Status> {
    let found = state.releases.get(stack).into_iter().flatten().find(|release| release.number == number);
    let message = || format!("stack {stack} has no release {number}; `orca stack history {stack}` lists its releases");
    found.map(|release| Release::clone(release)).ok_or_else(|| Status::not_found(message()))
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

/// Returns the default rollback target: the newest earlier release that converged and was not rolled back.
///
/// Fails if the current release is itself a rollback, so that the second of two concurrent rollbacks does not undo the
/// first. Returns 0 if there is no earlier release, which the state machine then rejects.
pub fn last_good(state: &State, stack: &str) -> Result<u64, Status> {
    let releases: Vec<&Release> = state.releases.get(stack).into_iter().flatten().map(Arc::as_ref).collect();
    let [.., _, present] = releases.as_slice() else { return Ok(0) };
    let hint = format!("specify a release: `orca stack history {stack}` lists them");
    if present.rollback_of > 0 {
        let message = format!("stack {stack} was already rolled back to release {}; {hint}", present.rollback_of);
        return Err(Status::failed_precondition(message));
    }

    let good = releases
        .windows(2)
        .rev()
        .find(|pair| pair[0].converged && pair[1].rollback_of == 0 && !pair[0].is_equivalent_to(present));
    let message = || format!("no earlier release of stack {stack} converged; {hint}");
    good.map(|pair| pair[0].number).ok_or_else(|| Status::failed_precondition(message()))
}

/// Rolls a stack back to the given release, or to the last good one if `release` is 0.
pub async fn rollback(api: &ControlApi, request: RollbackStackRequest) -> Result<RollbackStackResponse, Status> {
    let RollbackStackRequest { stack, mut release } = request;
    api.check_stack(&stack)?;

    // Do not pick a target again when retrying a request that was already applied.
    if release == 0 && !api.is_already_applied() {
        release = last_good(&api.store.snapshot(), &stack)?;
    }

    let ids = id_source().map_err(|error| to_status(&error))?;
    let applied = api.propose(Command::RollbackStack { stack: stack.clone(), release, ids }).await?;
    let last = |state: &State| state.releases.get(&stack).and_then(|releases| releases.back().cloned());

    // If no new release was recorded, the stack is unchanged.
    let release =
        last(&applied.after).map_or(release, |last| if last.rollback_of > 0 { last.rollback_of } else { last.number });
    Ok(RollbackStackResponse { release, version: applied.after.version })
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
    fn default_rollback_target_is_last_converged_release() {
        let mut world = TestCluster::new(1);
        assert_eq!(last_good(&world.state, STACK).unwrap(), 0);
        for (image, works, set_by) in
            [("one", true, DAY), ("two", true, DAY), ("three", false, DAY), ("four", false, -DAY)]
        {
            world.shift_clock(set_by);
            deploy(&mut world, image, works);
        }

        assert_eq!(last_good(&world.state, STACK).unwrap(), 2);
        ["five", "six"].iter().for_each(|image| start_deploy(&mut world, image));
        assert_eq!(last_good(&world.state, STACK).unwrap(), 2, "release 5 was replaced before it converged");
        let ids = IdSource::new(world.ids.next_id());
        world.apply([Command::RollbackStack { stack: STACK.into(), release: 2, ids }]);
        world.finish();

        let error = last_good(&world.state, STACK).unwrap_err();
        assert!(error.message().contains("was already rolled back to release 2"), "{error}");
        deploy(&mut world, "eight", true);
        assert_eq!(last_good(&world.state, STACK).unwrap(), 7, "the rollback has converged");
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
        let error = last_good(&world.state, STACK).unwrap_err();
        assert!(error.message().contains("no earlier release of stack shop converged"), "{error}");
    }
}
