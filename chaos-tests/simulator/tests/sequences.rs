//! Runs the stories of the release rules, and checks that the invariants of those rules detect their mutants.

use simulator::mutant::Mutant;
use simulator::mutant::releases::Bug;
use simulator::sequences::SEQUENCES;

use crate::simulation::{parallel_filter_map, seeds};

#[test]
fn every_sequence_ends_as_the_rules_say() {
    let count = SEQUENCES.len() as u64;
    let run = |index: u64| SEQUENCES[(index % count) as usize].run(index / count, None).err();
    let failures = parallel_filter_map(count * seeds(4), run);

    if let Some(first) = failures.first() {
        let reasons = Vec::from_iter(failures.iter().filter_map(|failure| failure.lines().last()));
        panic!("\n{first}\nfailing sequences:\n{}", reasons.join("\n"));
    }
}

#[test]
fn release_mutants_are_caught_by_their_invariants() {
    for (bug, name, reason) in [
        (Bug::SharesRoutes, "its own port", "has not declared"),
        (Bug::RollsBackOneService, "the whole stack", "keeps the failed release"),
        (Bug::OverlooksChangedFiles, "changed its files", "on data of"),
        (Bug::HidesFailure, "the whole stack", "succeeded without"),
        (Bug::ForgetsHome, "an image's volume", "empty anonymous volume"),
        (Bug::TakesOverEarly, "a route moves", "before it had succeeded"),
    ] {
        let sequence = SEQUENCES.iter().find(|sequence| sequence.name.contains(name)).unwrap();
        let failure = sequence.run(0, Some(Mutant::Release(bug))).err().unwrap_or_default();
        assert!(failure.contains(reason), "{bug:?} was not detected: {failure}");
    }
}
