//! Takes the next step of each preview: ends it, lets it start after the scrub, or wakes more of it.

use model::Timestamp;
use model::grants::Permission;
use model::preview::{Preview, PreviewData, PreviewPhase};

use crate::services::autoscaler::previews::continue_waking;
use crate::services::reconcile::Plan;
use crate::stacks::commands::previews::is_scrubbed;
use crate::state::{Command, State};

pub fn reconcile(state: &State, now: Timestamp, plan: &mut Plan) {
    for (stack, preview) in &state.previews {
        let Preview { expires_at, since, phase, .. } = **preview;
        if now >= expires_at || !may_exist(state, preview) {
            plan.commands.push(Command::EndPreview { stack: stack.clone(), expires_at });
            continue;
        }

        plan.wake(expires_at);
        plan.other_wake = plan.other_wake.into_iter().chain([expires_at]).min();
        if phase == PreviewPhase::Scrubbing && is_scrubbed(state, preview) {
            plan.commands.push(Command::AdvancePreview { stack: stack.clone(), since, result: Ok(()) });
        }
        plan.commands.extend(continue_waking(state, stack).into_iter().map(Command::ScaleService));
    }
}

/// Returns whether the parent is deployed, and an admin still allows a copy of its data.
fn may_exist(state: &State, preview: &Preview) -> bool {
    let parent = preview.parent();
    let is_allowed = state.grants_of(parent).permissions.contains(&Permission::PreviewData);
    state.services_of_stack(parent).any(|it| !it.removing)
        && (is_allowed || preview.settings.data == PreviewData::Empty)
}
