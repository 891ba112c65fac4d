//! The simulator's long runs, for `make test-all`: searches for the seeds that detect mutants, and large clusters.

use simulator::mutant::Mutant;
use simulator::{RunConfig, simulate};

use crate::simulation::{assert_no_failures, parallel_filter_map};

/// The number of seeds within which each mutant must be detected.
const SEEDS_PER_MUTANT: u64 = 400;

#[test]
fn every_mutant_is_caught() {
    let survives = |mutant| (0..SEEDS_PER_MUTANT).all(|seed| simulate(RunConfig { seed, nodes: None, mutant }).is_ok());
    let survivors: Vec<Mutant> = parallel_filter_map(Mutant::ALL.len() as u64, |index| {
        Mutant::ALL.get(index as usize).copied().filter(|mutant| survives(Some(*mutant)))
    });
    assert!(survivors.is_empty(), "mutants were not detected: {survivors:?}");
}

#[test]
fn removal_mutants_are_caught() {
    let run = |seed, mutant| simulator::simulate_removal(RunConfig { seed, nodes: Some(3), mutant }).err();
    for mutant in [Mutant::IgnoresRemoval, Mutant::ForgetsRemoval] {
        let mut failures = (0..SEEDS_PER_MUTANT).filter_map(|seed| run(seed, Some(mutant)));
        assert!(failures.any(|failure| failure.reason.contains("still runs")), "{mutant:?} was not detected");
    }
}

#[test]
fn schedule_mutants_are_caught() {
    use simulator::mutant::schedules::Bug;

    let run = |seed, mutant| simulator::schedules::simulate(RunConfig { seed, nodes: None, mutant }).err();
    for (bug, reason) in [
        (Bug::ForgetsPeriods, "twice"),
        (Bug::WaitsForLatestPeriod, "overdue"),
        (Bug::OverlapsRuns, "overlap"),
        (Bug::UpdateStopsRun, "stopped during its run"),
    ] {
        let mut failures = (0..SEEDS_PER_MUTANT).filter_map(|seed| run(seed, Some(Mutant::Schedule(bug))));
        assert!(failures.any(|failure| failure.reason.contains(reason)), "{bug:?} was not detected");
    }
}

#[test]
fn canary_mutants_are_caught() {
    use simulator::mutant::canary::Bug;

    let run = |seed, mutant| simulator::canary::simulate(RunConfig { seed, nodes: None, mutant }).err();
    for (bug, reason) in [
        (Bug::ReplacesWithNewVersion, "was not promoted"),
        (Bug::StopsStableTasks, "exceeds the availability budget"),
        (Bug::PromotesWithoutTraffic, "without enough requests"),
        (Bug::IgnoresErrors, "despite its errors"),
        (Bug::SkipsSteps, "before its last step"),
    ] {
        let mut failures = (0..SEEDS_PER_MUTANT).filter_map(|seed| run(seed, Some(Mutant::Canary(bug))));
        assert!(failures.any(|failure| failure.reason.contains(reason)), "{bug:?} was not detected");
    }
}

#[test]
fn recovery_mutants_are_caught() {
    use simulator::mutant::recovery::Bug;

    let run = |seed, mutant| simulator::recovery::simulate(RunConfig { seed, nodes: None, mutant }).err();
    for (bug, reason) in [
        (Bug::PausesHealing, "has not healed"),
        (Bug::OverlapsWriters, "has two writers"),
        (Bug::DrainsAtOnce, "exceeds the availability budget"),
        (Bug::CompletesFailedUpdate, "succeeded without"),
    ] {
        let mut failures = (0..SEEDS_PER_MUTANT).filter_map(|seed| run(seed, Some(Mutant::Recovery(bug))));
        assert!(failures.any(|failure| failure.reason.contains(reason)), "{bug:?} was not detected");
    }
}

#[test]
fn group_mutants_are_caught() {
    use simulator::mutant::recovery::Bug;

    let run = |seed, mutant| simulator::recovery::simulate_groups(RunConfig { seed, nodes: None, mutant }).err();
    for (mutant, reason) in [
        (Mutant::IgnoresFailedStep, "before its turn"),
        (Mutant::Recovery(Bug::RoutesToUnready), "routes to the unready task"),
        (Mutant::Recovery(Bug::RestartsUnready), "passes its liveness probe"),
        (Mutant::Recovery(Bug::ReplacesUnready), "stopped for no reason"),
    ] {
        let mut failures = (0..SEEDS_PER_MUTANT).filter_map(|seed| run(seed, Some(mutant)));
        assert!(failures.any(|failure| failure.reason.contains(reason)), "{mutant:?} was not detected");
    }
}

#[test]
fn forty_nodes_converge() {
    assert_no_failures(Vec::from_iter(simulate(RunConfig { seed: 0, nodes: Some(40), mutant: None }).err()));
}

#[test]
fn hundred_nodes_converge() {
    assert_no_failures(Vec::from_iter(simulate(RunConfig { seed: 1, nodes: Some(100), mutant: None }).err()));
}
