//! Tests that many seeds converge, that runs are deterministic, and that mutants are detected.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use simulator::mutant::Mutant;
use simulator::{Failure, RunConfig, scale, simulate};

/// Returns how many of the `all` seeds of a slow scenario to run. `make test-all` sets `ORCA_ALL_SEEDS`.
pub fn seeds(all: u64) -> u64 {
    if std::env::var_os("ORCA_ALL_SEEDS").is_some() { all } else { all.div_ceil(4) }
}

/// Calls `run` for every number below `count`, in parallel on all CPUs, and collects the `Some` results.
pub fn parallel_filter_map<T: Send>(count: u64, run: impl Fn(u64) -> Option<T> + Sync) -> Vec<T> {
    let next = AtomicU64::new(0);
    let work = || std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed)).take_while(|n| *n < count);
    thread::scope(|scope| {
        let processors = thread::available_parallelism().map_or(1, usize::from);
        let workers: Vec<_> = (0..processors).map(|_| scope.spawn(|| work().filter_map(&run).collect())).collect();
        workers.into_iter().flat_map(|worker| -> Vec<T> { worker.join().unwrap() }).collect()
    })
}

pub fn assert_no_failures(failures: Vec<Failure>) {
    let seeds = Vec::from_iter(failures.iter().map(|failure| format!("{}: {}", failure.run.seed, failure.reason)));
    if let Some(first) = failures.first() {
        panic!("\n{first}\nfailing seeds: {seeds:#?}");
    }
}

#[test]
fn random_runs_converge() {
    assert_no_failures(parallel_filter_map(seeds(100), |seed| {
        simulate(RunConfig { seed, ..RunConfig::default() }).err()
    }));
}

#[test]
fn good_backups_stay_and_the_rest_is_pruned() {
    use simulator::backups::{Mutant, run};

    assert_eq!(parallel_filter_map(4, |seed| Some((seed, run(seed, None).err()?))), []);
    for (mutant, reason) in [
        (Mutant::PrunesUnknown, "was deleted"),
        (Mutant::NoGrace, "pushed out"),
        (Mutant::WritesUnannounced, "left behind"),
        (Mutant::NeverRetries, "overdue"),
    ] {
        let mut violations = (0..8).filter_map(|seed| run(seed, Some(mutant)).err());
        assert!(violations.any(|violation| violation.contains(reason)), "{mutant:?} was not detected");
    }
}

#[test]
fn backups_of_an_emptied_volume_do_not_displace_its_data() {
    use simulator::backups::replacement::{Mutant, run};

    assert_eq!(parallel_filter_map(2, |seed| Some((seed, run(seed, None).err()?))), []);
    assert!(run(0, Some(Mutant::SettlesItself)).unwrap_err().contains("would be restored"));
}

#[test]
fn rebuild_waits_for_restores_and_for_the_confirmation() {
    use simulator::backups::rebuild::{Mutant, run};

    assert_eq!(parallel_filter_map(4, |seed| Some((seed, run(seed, None).err()?))), []);
    for (mutant, reason) in [
        (Mutant::ForgetsLostVolumes, "assigned before"),
        (Mutant::NoHold, "expired before"),
        (Mutant::KeepsDownReplacement, "no restore"),
    ] {
        let mut violations = (0..8).filter_map(|seed| run(seed, Some(mutant)).err());
        assert!(violations.any(|violation| violation.contains(reason)), "{mutant:?} was not detected");
    }
}

#[test]
fn route_certificates_are_ordered_once_and_stay_in_service() {
    use simulator::certificates::{Mutant, run};

    assert_eq!(parallel_filter_map(8, |seed| Some((seed, run(seed, None).err()?))), []);
    for (mutant, reason) in [
        (Mutant::ForgetsOrders, "twice"),
        (Mutant::IgnoresRetryAfter, "Retry-After"),
        (Mutant::DropsCertificate, "lost its certificate"),
        (Mutant::DeletesUnused, "lost its certificate"),
        (Mutant::NeverRenews, "no valid certificate"),
        (Mutant::IgnoresRenewalInformation, "revoked"),
        (Mutant::ForgetsDnsRecords, "left behind"),
    ] {
        let mut violations = (0..8).filter_map(|seed| run(seed, Some(mutant)).err());
        assert!(violations.any(|violation| violation.contains(reason)), "{mutant:?} was not detected");
    }
}

#[test]
fn autoscaling_follows_the_load_without_oscillating() {
    use simulator::autoscaling::{Bug, run};

    assert_eq!(parallel_filter_map(6, |seed| Some((seed, run(seed, None).err()?))), []);
    for (bug, reason) in [
        (Bug::MissingIsZero, "report was missing"),
        (Bug::NoHysteresis, "oscillated"),
        (Bug::IgnoresMax, "left its bounds"),
        (Bug::ResetsCount, "reset the count"),
    ] {
        let mut violations = (0..4).filter_map(|seed| run(seed, Some(bug)).err());
        assert!(violations.any(|violation| violation.contains(reason)), "{bug:?} was not detected");
    }
}

#[test]
fn same_seed_produces_identical_run() {
    let run = |seed| simulate(RunConfig { seed, ..RunConfig::default() }).ok();
    for seed in 1000..1005 {
        let one = run(seed);
        let other = run(seed);
        assert_eq!(one, other);
        assert!(one.is_some_and(|summary| summary.entries > 20), "seed {seed} produced too few log entries");
    }
    assert_ne!(run(1000), run(1001));
}

#[test]
fn only_admins_share_a_host() {
    let run = simulator::hosts::run;
    assert_eq!(parallel_filter_map(20, |seed| run(seed, None).err()), [""; 0]);

    for (mutant, reason) in [(Mutant::ReclaimsHosts, "both claim"), (Mutant::EndsMaintenance, "left maintenance")] {
        let mut violations = (0..20).filter_map(|seed| run(seed, Some(mutant)).err());
        assert!(violations.any(|violation| violation.contains(reason)), "{mutant:?} was not detected");
    }
}

#[test]
fn one_off_tasks_are_not_repeated_after_faults() {
    assert_eq!(parallel_filter_map(4, |seed| simulator::one_off::run(seed).err()), [""; 0]);
}

#[test]
fn registry_credentials_reach_only_the_nodes_of_their_tasks() {
    let errors = |mutant| parallel_filter_map(10, move |seed| simulator::pull_credentials::run(seed, mutant).err());
    assert_eq!(errors(None), [""; 0]);

    let found = errors(Some(Mutant::BroadcastsCredentials));
    assert!(found.iter().any(|error| error.contains("without their task")), "{found:?}");
}

#[test]
fn proxies_trust_every_serving_task_while_cas_change() {
    let run = simulator::backend_cas::run;
    assert_eq!(parallel_filter_map(40, |seed| Some((seed, run(seed, None).err()?))), []);

    for (mutant, reason) in [(Mutant::DropsFormerCas, "lost its CA"), (Mutant::SkipsHandshake, "untrusted")] {
        let mut violations = (0..10).filter_map(|seed| run(seed, Some(mutant)).err());
        assert!(violations.any(|violation| violation.contains(reason)), "{mutant:?} was not detected");
    }
}

#[test]
fn job_with_a_digest_succeeds_once_in_each_slot() {
    let run = simulator::job_digest::run;
    assert_eq!(parallel_filter_map(seeds(100), |seed| run(seed, None).err()), [""; 0]);

    let mutant = Mutant::Recovery(simulator::mutant::recovery::Bug::RepeatsJobs);
    let mut violations = (0..10).filter_map(|seed| run(seed, Some(mutant)).err());
    assert!(violations.any(|violation| violation.contains("repeats work")), "the mutant was not detected");
}

#[test]
fn crashing_release_spares_one_of_the_kept_volumes() {
    let run = simulator::kept_volumes::run;
    assert_eq!(parallel_filter_map(32, |seed| run(seed, 1).err()), [""; 0]);

    let mut violations = (0..8).filter_map(|seed| run(seed, 0).err());
    assert!(violations.any(|it| it.contains("every volume")), "an update of all replicas was not detected");
}

#[test]
fn release_from_zero_that_needs_all_replicas_gets_them() {
    assert_eq!(parallel_filter_map(16, |seed| simulator::kept_volumes::run_with_quorum(seed).err()), [""; 0]);
}

#[test]
fn paused_release_regains_its_volumes_from_one_that_cannot_start() {
    assert_eq!(parallel_filter_map(9, |seed| simulator::kept_volumes::run_with_paused_writer(seed).err()), [""; 0]);
}

#[test]
fn network_that_nodes_configure_follows_its_tasks() {
    assert_eq!(parallel_filter_map(5, |seed| simulator::lan_network::run(seed).err()), [""; 0]);
}

#[test]
fn only_lan_address_follows_its_task() {
    assert_eq!(parallel_filter_map(5, |seed| simulator::lan_network::fail_over(seed).err()), [""; 0]);
}

#[test]
fn stalled_leader_marks_only_the_dead_node_down() {
    use simulator::stalls::{Bug, run};

    let errors = |bug| Vec::from_iter((0..1000).filter_map(|seed| run(seed, bug).err()));
    assert_eq!(errors(None), [""; 0]);
    for (bug, symptom) in [(Bug::IgnoresStalls, "healthy node"), (Bug::ExcusesEveryStall, "dead node")] {
        assert!(errors(Some(bug)).iter().any(|error| error.contains(symptom)), "{bug:?} was not detected");
    }
}

#[test]
fn removed_node_stops_the_clusters_tasks_also_after_a_reboot() {
    let run = |seed| simulator::simulate_removal(RunConfig { seed, nodes: Some(3), mutant: None }).err();
    assert_no_failures(parallel_filter_map(seeds(60), run));
}

#[test]
fn each_occurrence_of_a_schedule_runs_once() {
    let run = |seed| simulator::schedules::simulate(RunConfig { seed, nodes: None, mutant: None }).err();
    assert_no_failures(parallel_filter_map(seeds(40), run));
}

#[test]
fn canaries_replace_no_task_before_their_promotion() {
    let run = |seed| simulator::canary::simulate(RunConfig { seed, nodes: None, mutant: None }).err();
    assert_no_failures(parallel_filter_map(seeds(60), run));
}

#[test]
fn last_good_release_comes_back_without_an_operator() {
    let run = |seed| simulator::recovery::simulate(RunConfig { seed, nodes: None, mutant: None }).err();
    assert_no_failures(parallel_filter_map(seeds(40), run));
}

#[test]
fn groups_start_in_order_and_recover_without_an_operator() {
    let run = |seed| simulator::recovery::simulate_groups(RunConfig { seed, nodes: None, mutant: None }).err();
    assert_no_failures(parallel_filter_map(seeds(12), run));
}

#[test]
fn quarantined_service_keeps_its_tasks_until_it_is_changed_or_removed() {
    let run = |seed, mutant| simulator::quarantine::simulate(RunConfig { seed, nodes: None, mutant }).err();
    assert_no_failures(parallel_filter_map(4, |seed| run(seed, None)));

    let failure = run(0, Some(Mutant::StopsQuarantinedTasks)).unwrap();
    assert!(failure.reason.contains("a task of the quarantined service"), "{failure}");
}

#[test]
fn shutdown_evicts_only_what_can_move_and_all_replicas_return() {
    use simulator::mutant::shutdown::Bug;

    let run = |seed, mutant| simulator::shutdown::simulate(RunConfig { seed, nodes: None, mutant }).err();
    assert_no_failures(parallel_filter_map(8, |seed| run(seed, None)));

    for (bug, reason) in [
        (Bug::AssignsToStoppingNode, "a node that is shutting down"),
        (Bug::EvictsBoundTasks, "is bound to its node"),
        (Bug::EvictsWithoutDestination, "fits nowhere else"),
        (Bug::NeverEvacuates, "has not ended"),
    ] {
        let mut failures = (0..8).filter_map(|seed| run(seed, Some(Mutant::Shutdown(bug))));
        assert!(failures.any(|failure| failure.reason.contains(reason)), "{bug:?} was not detected");
    }
}

#[test]
fn failover_has_one_writer_and_follows_only_an_unplanned_loss() {
    let run = |seed, mutant| simulator::standby::simulate(RunConfig { seed, nodes: None, mutant }).err();
    assert_no_failures(parallel_filter_map(4, |seed| run(seed, None)));

    for (mutant, reason) in [
        (Mutant::IgnoresLeases, "has two writers"),
        (Mutant::OutlivesLease, "has two writers"),
        (Mutant::SkipsTransfers, "before its stated time"),
        (Mutant::KeepsReplacedCopy, "was not preserved"),
        (Mutant::WaitsForLostTarget, "waits for the lost target"),
        (Mutant::WaitsForLostSource, "waits for the lost source"),
        (Mutant::HidesRestore, "a restore has caused a failover"),
        (Mutant::ExitsSilently, "a restart has caused a failover"),
        (Mutant::Shutdown(simulator::mutant::shutdown::Bug::ForgetsOutage), "an outage has caused a failover"),
    ] {
        let mut failures = (0..8).filter_map(|seed| run(seed, Some(mutant)));
        assert!(failures.any(|failure| failure.reason.contains(reason)), "{mutant:?} was not detected");
    }
}

#[test]
fn hostile_deployer_does_not_affect_other_stacks() {
    use simulator::mutant::tenants::Bug;

    let run = |seed, mutant| simulator::tenants::simulate(RunConfig { seed, nodes: None, mutant }).err();
    assert_no_failures(parallel_filter_map(6, |seed| run(seed, None)));

    for (bug, reason) in [
        (Bug::IgnoresScope, "the tasks of other stacks"),
        (Bug::NeedsNoGrant("subnet"), "the addresses of other stacks"),
        (Bug::NeedsNoGrant("port"), "the ports of other stacks"),
        (Bug::NeedsNoGrant("route"), "the routes of other stacks"),
        (Bug::ExportsAliases, "the names of other stacks"),
    ] {
        let mut failures = (0..20).filter_map(|seed| run(seed, Some(Mutant::Tenant(bug))));
        assert!(failures.any(|failure| failure.reason.contains(reason)), "{bug:?} was not detected");
    }
}

#[test]
fn previews_change_no_other_stack_and_leave_nothing() {
    use simulator::mutant::tenants::Bug;

    let run = |seed, mutant| simulator::tenants::previews::simulate(RunConfig { seed, nodes: None, mutant }).err();
    assert_no_failures(parallel_filter_map(6, |seed| run(seed, None)));

    for (bug, reason) in [(Bug::PreviewJoinsParent, "of other stacks"), (Bug::PreviewNeverEnds, "previews have left")] {
        let mut failures = (0..10).filter_map(|seed| run(seed, Some(Mutant::Tenant(bug))));
        assert!(failures.any(|failure| failure.reason.contains(reason)), "{bug:?} was not detected");
    }
}

#[test]
fn revoked_and_expired_certificates_are_never_accepted() {
    let run = |seed, mutant| simulator::access::run(RunConfig { seed, nodes: None, mutant }).err();
    assert_eq!(parallel_filter_map(10, |seed| run(seed, None)).first(), None);
    let failure = run(0, Some(Mutant::IdentifiesUsersByName)).unwrap();
    assert!(failure.contains("is still accepted"), "{failure}");
}

/// `make sim-scale` measures the time and memory that this scenario takes.
#[test]
fn leader_starts_ten_thousand_tasks() {
    let sequentially: scale::Join = |one, other| {
        one();
        other();
    };
    let outcome = scale::run(10_000, sequentially).unwrap();
    assert_eq!((outcome.tasks, outcome.nodes), (10_000, 100));
}
