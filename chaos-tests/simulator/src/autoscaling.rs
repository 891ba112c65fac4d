//! An autoscaled service under a noisy load that changes in steps, with leader changes, a release, missing reports
//! and the loss of a node.
//!
//! The count must stay within its bounds, never reverse while the load is steady, never fall while a report is missing,
//! and end up close to what the load needs.

use std::sync::Arc;
use std::time::Duration;

use manager::services::autoscaler::{Autoscaler, Reports};
use manager::state::{Command, ScaleService};
use model::load::{REPORT_INTERVAL, TaskLoad};
use model::{Autoscale, ScalingTarget, ServiceSpec, Task};

use crate::RunConfig;
use crate::event::Author;
use crate::placement::deploy;
use crate::world::World;

const MIN: u32 = 2;
const MAX: u32 = 8;
/// The CPU target of a replica.
const TARGET: u64 = 1_000_000;
/// What a replica uses without any load.
const OVERHEAD: u64 = TARGET / 10;
const PHASE_SECONDS: u32 = 200;

/// A deliberate bug that the scenario must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A task without a report counts as unused.
    MissingIsZero,
    /// The count follows each sample.
    NoHysteresis,
    /// The managers work with a higher maximum than was declared.
    IgnoresMax,
    /// A deployment restores the declared count.
    ResetsCount,
}

struct Scenario {
    world: World,
    scaler: Autoscaler,
    bug: Option<Bug>,
}

/// Runs the scenario.
///
/// # Errors
/// Returns the violated invariant.
pub fn run(seed: u64, bug: Option<Bug>) -> Result<(), String> {
    let mut world = World::new(RunConfig { seed, nodes: Some(2), mutant: None });
    world.disable_chaos();
    world.run_until(Duration::from_secs(1));
    crate::malicious::init_swarm(&mut world);

    let mut spec = crate::shutdown::service("web", &mut world.random);
    spec.autoscale = Some(Autoscale {
        min: MIN,
        max: if bug == Some(Bug::IgnoresMax) { MAX * 2 } else { MAX },
        cpu: Some(ScalingTarget { amount: TARGET, is_percent: false }),
        idle: Duration::from_secs(10 + world.random.below(10)),
        ..Autoscale::default()
    });
    deploy(&mut world, &spec);

    // This load fills a whole number of replicas, so the noise keeps crossing the threshold.
    let borderline = (3 + world.random.below(3)) * (TARGET - OVERHEAD);
    let low = world.random.below(4 * TARGET);
    let mut scenario = Scenario { world, scaler: Autoscaler::default(), bug };

    scenario.phase(borderline, false)?;
    scenario.release(spec)?;
    scenario.phase(12 * TARGET, false)?;
    scenario.phase(low, true)?;
    scenario.phase(low, false)?;

    scenario.world.toggle_partition(1);
    scenario.phase(6 * TARGET, false)
}

impl Scenario {
    fn replicas(&self) -> u32 {
        self.world.state().service_named("web").and_then(|service| service.spec.mode.slots()).unwrap_or(0)
    }

    fn release(&mut self, mut spec: ServiceSpec) -> Result<(), String> {
        let before = self.replicas();
        spec.force_update += 1;
        spec.autoscale.take_if(|_| self.bug == Some(Bug::ResetsCount));
        deploy(&mut self.world, &spec);

        if self.replicas() == before { Ok(()) } else { Err("a deployment has reset the count".into()) }
    }

    /// Applies a steady `load`. With `is_partial`, one task is missing from the reports.
    fn phase(&mut self, load: u64, is_partial: bool) -> Result<(), String> {
        let election = self.world.random.below(60) as u32;
        let mut counts = vec![self.replicas()];
        for second in 0..PHASE_SECONDS {
            if second == election {
                self.world.depose_leader();
                self.scaler = Autoscaler::default();
            }

            self.world.run_until(self.world.now() + REPORT_INTERVAL);
            if self.world.manager.is_leader {
                self.step(load, is_partial);
            }
            counts.push(self.replicas());
        }

        counts.dedup();
        self.world.violation().map_or_else(|| check(&counts, load, is_partial), |it| Err(it.to_owned()))
    }

    fn step(&mut self, load: u64, is_partial: bool) {
        let load = load * (95 + self.world.random.below(11)) / 100;
        let state = self.world.state();
        let Some(service) = state.service_named("web") else { return };
        let serving = Vec::from_iter(state.tasks_of(service.id).filter(|it| it.is_live() && it.status.is_serving()));

        let reports = self.reports(&serving, load, is_partial);
        let mut changes = self.scaler.step(state, &reports, self.world.now());
        if self.bug == Some(Bug::NoHysteresis) {
            changes = vec![ScaleService {
                service: service.id,
                expected_version: service.meta.version,
                from: self.replicas(),
                to: needed(load),
                reason: String::new(),
            }];
        }

        for change in changes {
            self.world.commit(Author::User, vec![Command::ScaleService(change)]);
        }
    }

    fn reports(&self, serving: &[&Task], load: u64, is_partial: bool) -> Reports {
        let mut reports = Reports::new();
        for (index, task) in serving.iter().enumerate() {
            let Some(node) = task.node else { continue };
            if self.world.nodes.iter().any(|it| it.id == node && it.partitioned) {
                continue;
            }

            let nano_cpus = match (is_partial && index == 0, self.bug) {
                (true, Some(Bug::MissingIsZero)) => 0,
                (true, _) => continue,
                // A replica's limit hides how much more it would use.
                (false, _) => (OVERHEAD + load / serving.len() as u64).min(2 * TARGET),
            };

            let report = Arc::make_mut(reports.entry(node).or_default());
            report.tasks.insert(task.id, TaskLoad { nano_cpus, ..TaskLoad::default() });
        }
        reports
    }
}

fn needed(load: u64) -> u32 {
    (load.div_ceil(TARGET - OVERHEAD) as u32).clamp(MIN, MAX)
}

fn check(counts: &[u32], load: u64, is_partial: bool) -> Result<(), String> {
    let adequate = needed(load * 95 / 100)..=needed(load * 3 / 2) + 1;
    let problem = if counts.iter().any(|count| !(MIN..=MAX).contains(count)) {
        "left its bounds"
    } else if !counts.is_sorted() && !counts.iter().rev().is_sorted() {
        "oscillated"
    } else if is_partial && !counts.is_sorted() {
        "fell while a report was missing"
    } else if !is_partial && counts.last().is_some_and(|last| !adequate.contains(last)) {
        "did not follow the load"
    } else {
        return Ok(());
    };
    Err(format!("the count {problem}: {counts:?} for a load of {load}"))
}
