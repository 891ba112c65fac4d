//! A malicious worker violates no invariant, and each invariant fails when its defence is disabled.

use chaos_tests::malicious::{INVARIANTS, Mutant, run};

const SEEDS: u64 = 8;

#[test]
fn a_malicious_worker_gets_only_its_own_tasks() {
    for seed in 0..SEEDS {
        run(seed, None).unwrap_or_else(|breach| panic!("\n{breach}\nseed {seed}"));
    }
}

#[test]
fn each_missing_defence_breaks_its_invariant() {
    for (mutant, invariant) in Mutant::ALL {
        let breach = (0..SEEDS).find_map(|seed| run(seed, Some(*mutant)).err());
        assert_eq!(breach.as_ref().map(|breach| breach.invariant), Some(*invariant), "{mutant:?}: {breach:?}");
    }
    for (name, _) in INVARIANTS {
        assert!(Mutant::ALL.iter().any(|(_, invariant)| invariant == name), "no mutant violates the invariant {name}");
    }
}
