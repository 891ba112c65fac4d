//! Kills the leader right before and right after every step of a rolling update, for each update order, failure action
//! and container behaviour. Does the same for stack releases.
#![allow(clippy::unwrap_used)]

use chaos_tests::mutant::Mutant;
use chaos_tests::release::Release;
use chaos_tests::rollout::Rollout;
use chaos_tests::world::Strike;

/// Runs a scenario without faults and then once for every possible kill point. Returns the number of steps.
fn interrupted(run: impl Fn(Option<Strike>) -> Result<u64, String>) -> Result<u64, String> {
    let steps = run(None)?;
    for step in 1..=steps {
        run(Some(Strike::Before(step)))?;
        run(Some(Strike::After(step)))?;
    }
    Ok(steps)
}

#[test]
fn a_leader_killed_at_any_step_leaves_nothing_half_updated() {
    for rollout in Rollout::all() {
        let steps = interrupted(|strike| rollout.run(strike)).unwrap_or_else(|why| panic!("\n{why}"));
        assert!(steps > 1, "{rollout:?} has only {steps} steps");
    }
}

#[test]
fn a_leader_killed_at_any_step_of_a_release_leaves_one_release_whole() {
    for release in Release::all() {
        let steps = interrupted(|strike| release.run(strike)).unwrap_or_else(|why| panic!("\n{why}"));
        assert!(steps > 1, "{release:?} has only {steps} steps");
    }
}

#[test]
fn broken_updates_are_noticed() {
    for mutant in Mutant::OF_ROLLOUTS {
        let mut rollouts = Rollout::all().into_iter().map(|rollout| Rollout { mutant: Some(mutant), ..rollout });
        assert!(rollouts.any(|rollout| rollout.run(None).is_err()), "mutant was not detected: {mutant:?}");
    }
}

/// Shows that the leader-kill tests are able to fail.
#[test]
fn a_log_that_loses_steps_with_its_leader_is_noticed() {
    let broken = |rollout| Rollout { mutant: Some(Mutant::LosesEntries), ..rollout };
    assert!(Rollout::all().into_iter().map(broken).any(|rollout| interrupted(|strike| rollout.run(strike)).is_err()));
}
