//! Kills the leader right before and right after every step of a rolling update, for each update order, failure action
//! and container behaviour. Does the same for stack releases and the placement scenarios.

use simulator::mutant::Mutant;
use simulator::mutant::placement::Rule;
use simulator::release::Release;
use simulator::rollout::Rollout;
use simulator::world::KillPoint;
use simulator::{labelled_stack, placement};

/// Runs a scenario without faults and then once for every possible kill point. Returns the number of steps.
fn with_every_kill_point(run: impl Fn(Option<KillPoint>) -> Result<u64, String>) -> Result<u64, String> {
    let steps = run(None)?;
    for step in 1..=steps {
        run(Some(KillPoint::Before(step)))?;
        run(Some(KillPoint::After(step)))?;
    }
    Ok(steps)
}

#[test]
fn rolling_update_survives_leader_kill_at_any_step() {
    for rollout in Rollout::all() {
        let steps =
            with_every_kill_point(|kill_point| rollout.run(kill_point)).unwrap_or_else(|error| panic!("\n{error}"));
        assert!(steps > 1, "{rollout:?} has only {steps} steps");
    }
}

#[test]
fn stack_release_survives_leader_kill_at_any_step() {
    for release in Release::all() {
        let steps =
            with_every_kill_point(|kill_point| release.run(kill_point)).unwrap_or_else(|error| panic!("\n{error}"));
        assert!(steps > 1, "{release:?} has only {steps} steps");
    }
}

#[test]
fn placement_rules_survive_leader_kills_and_their_invariants_detect_mutants() {
    for (rule, violation) in [
        (Rule::RetriesMove, "another is untried"),
        (Rule::PausedDrain, "a paused update keeps"),
        (Rule::StartFirstFallback, "blocked only by its predecessor"),
        (Rule::ShortOutage, "orphaned in a short outage"),
        (Rule::UnhealthyNotCounted, "has never been healthy"),
        (Rule::CrashLoopNotCounted, "is in a crash loop"),
        (Rule::ScaleDownSpread, "removed the wrong task"),
        (Rule::SharedVolume, "services that share volume"),
        (Rule::JobRunsOnce, "must run at most once"),
        (Rule::AntiAffinity, "despite anti-affinity"),
        (Rule::MakesRoom, "no room was made"),
        (Rule::OrderedStart, "created out of order"),
        (Rule::OrderedStop, "removed out of order"),
    ] {
        with_every_kill_point(|kill_point| placement::run(rule, None, kill_point))
            .unwrap_or_else(|error| panic!("\n{error}"));
        let error = placement::run(rule, Some(Mutant::Breaks(rule)), None).err().unwrap_or_default();
        assert!(error.contains(violation), "the mutant of {rule:?} was not detected by its invariant:\n{error}");
    }
}

#[test]
fn rollout_mutants_are_detected() {
    for mutant in Mutant::ROLLOUT_ONLY {
        let mut rollouts = Rollout::all().into_iter().map(|rollout| Rollout { mutant: Some(mutant), ..rollout });
        assert!(rollouts.any(|rollout| rollout.run(None).is_err()), "mutant was not detected: {mutant:?}");
    }
}

/// Injects lost log entries to check that the leader-kill tests can detect a bug.
#[test]
fn log_entries_lost_on_leader_change_are_detected() {
    let broken = |rollout| Rollout { mutant: Some(Mutant::LosesEntries), ..rollout };
    assert!(
        Rollout::all()
            .into_iter()
            .map(broken)
            .any(|rollout| with_every_kill_point(|kill_point| rollout.run(kill_point)).is_err())
    );
}

#[test]
fn labelled_objects_last_until_their_stack_is_removed() {
    with_every_kill_point(|kill_point| labelled_stack::run(None, kill_point)).unwrap_or_else(|error| panic!("{error}"));
    let error = labelled_stack::run(Some(Mutant::ReapsLabelledSecrets), None).err().unwrap_or_default();
    assert!(error.contains("no stack manages it"), "the mutant was not detected: {error}");
}
