//! Lists a stack's releases and rolls back to one of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::control::{
    ListReleasesReply, PlanAction, ReleaseSummary, RollbackStackReply, RollbackStackRequest, ServicePlan,
};
use model::{Difference, Note, Release, ServiceSpec, UpdateState};
use tonic::Status;

use super::plan::difference;
use super::{ControlApi, to_status};
use crate::state::{Command, State};
use crate::store::id_source;

/// Lists the stack's releases, each with its changes from the previous release.
pub fn list(state: &State, stack: &str) -> ListReleasesReply {
    let releases = || state.releases.get(stack).into_iter().flatten();
    let before = std::iter::once(None).chain(releases().map(Some));
    let summary = |(release, before): (&Arc<Release>, Option<&Arc<Release>>)| ReleaseSummary {
        number: release.number,
        at: release.at.0,
        by: release.by.clone(),
        again: release.again,
        services: changes(before.map_or(&[][..], |before| &before.services[..]), &release.services),
    };
    ListReleasesReply { releases: releases().zip(before).map(summary).collect() }
}

fn changes(before: &[ServiceSpec], after: &[ServiceSpec]) -> Vec<ServicePlan> {
    let by_name = |specs: &[ServiceSpec]| -> BTreeMap<String, ServiceSpec> {
        specs.iter().map(|spec| (spec.name.clone(), spec.clone())).collect()
    };
    let (before, after) = (by_name(before), by_name(after));
    let plan = |name: &String, action: PlanAction, differences: Vec<Difference>, image: &str| ServicePlan {
        name: name.clone(),
        action: action.into(),
        differences: differences.into_iter().map(difference).collect(),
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
    let gone = before.iter().filter(|(name, _)| !after.contains_key(*name));
    changes.extend(gone.map(|(name, spec)| plan(name, PlanAction::Removed, Vec::new(), &spec.container.image)));
    changes
}

/// Returns the default rollback target: the newest earlier release that converged.
///
/// Fails if the current release is itself a rollback, so that the second of two concurrent rollbacks does not undo the
/// first. Returns 0 if there is no earlier release, which the state machine then rejects.
fn last_good(state: &State, stack: &str) -> Result<u64, Status> {
    let releases: Vec<&Release> = state.releases.get(stack).into_iter().flatten().map(Arc::as_ref).collect();
    let [.., _, present] = releases.as_slice() else { return Ok(0) };
    let say = format!("specify a release: `orca stack history {stack}` lists them");
    if present.again > 0 {
        let words = format!("stack {stack} was already rolled back to release {}; {say}", present.again);
        return Err(Status::failed_precondition(words));
    }
    let good = releases.windows(2).rev().find(|pair| !pair[0].is_as(present) && !has_failed(state, pair[0], pair[1]));
    let words = || format!("no earlier release of stack {stack} converged; {say}");
    good.map(|pair| pair[0].number).ok_or_else(|| Status::failed_precondition(words()))
}

/// Returns whether `release` failed: it was rolled back, or one of its service updates was in progress, paused or
/// rolled back when `next` was deployed.
fn has_failed(state: &State, release: &Release, next: &Release) -> bool {
    // Compare state versions rather than times, because clocks may have been set back.
    let made = |release: &Release| state.journal.notes().find(|note| note.at == release.at).map(|note| note.version);
    let (begin, end) = (made(release).unwrap_or_default(), made(next).unwrap_or_default());
    let notes: Vec<&Note> = state.journal.notes().filter(|note| note.version < end).collect();
    // The audit log may retain less history for managers' events than for users'. The outcome of an update before that
    // point is unknown.
    let known_since = notes.iter().find(|note| note.by.is_empty()).map(|oldest| oldest.version);
    let failed = |spec: &ServiceSpec| {
        let update = |note: &&Note| {
            let is_its = note.kind == "service" && note.name == spec.name;
            let state = note.attributes.get("updatestate.new").filter(|_| is_its)?;
            Some((note.version, state.parse::<UpdateState>().ok()?))
        };
        match notes.iter().rev().find_map(update) {
            None | Some((_, UpdateState::Completed)) => false,
            // A completed rollback is not a failure if the release itself was a rollback, or if it happened during an
            // earlier release.
            Some((version, UpdateState::RollbackCompleted)) => release.again == 0 && version >= begin,
            Some((version, _)) => known_since.is_some_and(|since| since <= version),
        }
    };
    next.again > 0 || release.services.iter().any(failed)
}

/// Rolls a stack back to the given release, or to the last good one if `release` is 0.
pub async fn rollback(api: &ControlApi, request: RollbackStackRequest) -> Result<RollbackStackReply, Status> {
    let RollbackStackRequest { stack, mut release } = request;
    // Do not pick a target again when retrying a request that was already applied.
    if release == 0 && !api.is_done() {
        release = last_good(&api.store.snapshot(), &stack)?;
    }
    let ids = id_source().map_err(|error| to_status(&error))?;
    let applied = api.change(Command::RollbackStack { stack: stack.clone(), release, ids }).await?;
    let last = |state: &State| state.releases.get(&stack).and_then(|releases| releases.back().cloned());
    // If no new release was recorded, the stack is unchanged.
    let release = last(&applied.after).map_or(release, |last| if last.again > 0 { last.again } else { last.number });
    Ok(RollbackStackReply { release, version: applied.after.version, turned_back: applied.after.is_at(2) })
}

#[cfg(test)]
mod tests {
    use model::TaskState;

    use super::*;
    use crate::state::IdSource;
    use crate::world::{STACK, World, replicas, rolling, stack};

    /// One day in nanoseconds.
    const DAY: i64 = 86_400_000_000_000;

    fn begin(world: &mut World, image: &str) {
        let mut web = rolling("web", |_| ());
        web.container.image = image.into();
        world.up_with(stack([web]), |apply| apply.keep_replicas = vec!["web".into()]).unwrap();
    }

    fn deploy(world: &mut World, image: &str, works: bool) {
        begin(world, image);
        if !works {
            world.settle();
            let task = world.live("web").into_iter().find(|task| task.spec.container.image == image).unwrap();
            world.report(&task, TaskState::Rejected, |_| ());
            world.settle();
            return;
        }
        world.finish();
    }

    #[test]
    fn without_a_number_it_is_the_newest_before_that_had_converged() {
        let mut world = World::new(1);
        assert_eq!(last_good(&world.state, STACK).unwrap(), 0);
        for (image, works, set_by) in
            [("one", true, DAY), ("two", true, DAY), ("three", false, DAY), ("four", false, -DAY)]
        {
            world.set_clock(set_by);
            deploy(&mut world, image, works);
        }
        assert_eq!(last_good(&world.state, STACK).unwrap(), 2);
        ["five", "six"].iter().for_each(|image| begin(&mut world, image));
        assert_eq!(last_good(&world.state, STACK).unwrap(), 2, "release 5 was replaced before it converged");
        let ids = IdSource::new(world.ids.draw());
        world.take([Command::RollbackStack { stack: STACK.into(), release: 2, ids }]);
        world.finish();
        let error = last_good(&world.state, STACK).unwrap_err();
        assert!(error.message().contains("was already rolled back to release 2"), "{error}");
        deploy(&mut world, "eight", true);
        assert_eq!(last_good(&world.state, STACK).unwrap(), 7, "the rollback has converged");
    }

    #[test]
    fn a_number_that_is_theirs_who_scale_makes_no_other_release() {
        let mut world = World::new(1);
        let scale = |world: &mut World, count| {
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
