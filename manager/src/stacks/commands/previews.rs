//! Keeps the record of a preview, from its first deployment to its end.

use std::sync::Arc;

use model::grants::{Permission, command};
use model::preview::{self, Preview, PreviewData, PreviewPhase};
use model::{ErrorText, Stack, Timestamp};

use super::releases::announce_release;
use crate::services::commands::autoscale::scale_service;
use crate::stacks::previews::refusal;
use crate::state::{ApplyError, Draft, ScaleService, State};

/// Creates or renews the record of `stack` if it is a preview, and wakes it for its deployment.
pub(super) fn begin_deployment(draft: &mut Draft, stack: &Stack) -> Result<(), ApplyError> {
    let name = &stack.name;
    let Some(parent) = preview::parent_of(name) else { return Ok(()) };
    let settings = stack.previews.clone().ok_or_else(|| refusal(name, preview::missing_settings(parent)))?;

    let is_copy = settings.data == PreviewData::Copy;
    if is_copy && !draft.state.grants_of(parent).permissions.contains(&Permission::PreviewData) {
        let grant = command(parent, "allow", Permission::PreviewData.as_str());
        return Err(refusal(
            name,
            format!("it would copy the data of {parent}; an admin can allow that with `{grant}`"),
        ));
    }

    let (phase, since) = match draft.state.previews.get(name) {
        Some(old) if old.settings.data != settings.data => return Err(refusal(name, "it has just changed; try again")),
        Some(old) if old.phase == PreviewPhase::CopyFailed => (PreviewPhase::Copying, draft.now),
        Some(old) => (old.phase, old.since),
        None => {
            check_room(&draft.state, name, settings.max)?;
            forget_volumes(draft, name);
            (if is_copy { PreviewPhase::Copying } else { PreviewPhase::Ready }, draft.now)
        }
    };

    let expires_at = draft.now.plus(settings.ttl);
    let record = Preview { stack: name.clone(), expires_at, settings, phase, since, error: None };
    draft.state.previews.insert(name.clone(), Arc::new(record));
    announce_release(draft, name);

    // A migration needs the database, which the deployment may not change.
    let before = draft.state.clone();
    for service in before.services_of_stack(name).filter(|service| service.is_idle()) {
        let reason = "its preview was deployed".into();
        let expected_version = service.meta.version;
        scale_service(draft, &ScaleService { service: service.id, expected_version, from: 0, to: 1, reason });
    }
    Ok(())
}

/// Checks that the parent may have another preview, and that nothing is left of an earlier one with the name `stack`.
fn check_room(state: &State, stack: &str, max: u32) -> Result<(), ApplyError> {
    let parent = preview::root(stack);
    if state.previews_of(parent).count() >= max as usize {
        let advice = "remove one that `orca stack ls` lists, or raise `max` in x-orca-preview";
        return Err(refusal(stack, format!("stack {parent} already has its {max} previews: {advice}")));
    }

    let holder = state.nodes.values().find(|node| !state.has_left(node) && node.description.previews.contains(stack));
    if holder.is_none() && state.services_owned_by(stack).next().is_none() {
        return Ok(());
    }
    let place = holder.map(|node| format!(" from node {}", node.name())).unwrap_or_default();
    Err(refusal(stack, format!("an earlier one is still being removed{place}: try again, or choose another name")))
}

/// Deletes the records that an earlier preview with the name `stack` has left for nodes that were removed.
fn forget_volumes(draft: &mut Draft, stack: &str) {
    let prefix = format!("{stack}_");
    for copy in draft.state.volumes.clone().values().filter(|copy| copy.name.starts_with(&prefix)) {
        if !draft.state.is_volume_in_use(copy) {
            draft.state.volumes.remove(&copy.name, copy.node);
        }
    }
}

/// Ends the phase that began at `since`.
pub(crate) fn advance_preview(draft: &mut Draft, stack: &str, since: Timestamp, result: &Result<(), ErrorText>) {
    let Some(old) = draft.state.previews.get(stack).filter(|it| it.since == since) else { return };
    let phase = match (old.phase, result) {
        (PreviewPhase::Copying, Err(_)) => PreviewPhase::CopyFailed,
        (PreviewPhase::Copying, Ok(())) if !old.settings.scrub.is_empty() => PreviewPhase::Scrubbing,
        (PreviewPhase::Copying, Ok(())) => PreviewPhase::Ready,
        (PreviewPhase::Scrubbing, Ok(())) if is_scrubbed(&draft.state, old) => PreviewPhase::Ready,
        _ => return,
    };

    let record = Preview { phase, since: draft.now, error: result.clone().err(), ..Preview::clone(old) };
    draft.state.previews.insert(stack.to_owned(), Arc::new(record));
    announce_release(draft, stack);
}

/// Returns whether all scrub jobs of the preview have completed.
pub(crate) fn is_scrubbed(state: &State, preview: &Preview) -> bool {
    let mut jobs = preview.scrub_jobs().map(|key| state.service_of_stack(&preview.stack, &key));
    jobs.all(|job| job.is_some_and(|job| state.is_completed_one_off(job)))
}
