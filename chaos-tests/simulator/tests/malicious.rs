//! Tests that a malicious worker cannot violate any invariant, and that each invariant fails when the defence that
//! protects it is disabled.

use simulator::malicious::{INVARIANTS, Mutant, run};

const SEEDS: u64 = 8;

#[test]
fn malicious_worker_violates_no_invariant() {
    for seed in 0..SEEDS {
        run(seed, None).unwrap_or_else(|violation| panic!("\n{violation}\nseed {seed}"));
    }
}

#[test]
fn each_disabled_defence_violates_its_invariant() {
    for (mutant, invariant) in Mutant::ALL {
        let violation = (0..SEEDS).find_map(|seed| run(seed, Some(*mutant)).err());
        assert_eq!(
            violation.as_ref().map(|violation| violation.invariant),
            Some(*invariant),
            "{mutant:?}: {violation:?}"
        );
    }
    for (name, _) in INVARIANTS {
        assert!(Mutant::ALL.iter().any(|(_, invariant)| invariant == name), "no mutant violates the invariant {name}");
    }
}
