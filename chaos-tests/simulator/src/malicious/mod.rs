//! A scenario with a malicious worker and an honest one.
//!
//! The attacker has a worker token and a node certificate. In each step it runs one of [`ATTACKS`], the leader plans,
//! and all [`INVARIANTS`] are checked. Each [`Mutant`] disables one defence and must be caught by the invariant that it
//! names.
//!
//! To add an attack, write a function in `attacks.rs` and list it in [`ATTACKS`]. If it targets a new boundary, also
//! add an invariant in `invariants.rs` and a mutant in `mutants.rs`. `managers.rs` has the calls that a worker can
//! make.

mod attacks;
mod invariants;
mod managers;
mod mutants;
mod setup;

pub(crate) use setup::init_swarm;

use std::collections::BTreeMap;
use std::time::Duration;

use manager::nodes::liveness;
use manager::nodes::worker_input::Budgets;
use model::{NodeId, TaskId, TaskStatus};

use crate::world::World;

pub use attacks::ATTACKS;
pub use invariants::INVARIANTS;
pub use mutants::Mutant;

const STEPS: u32 = 60;
const STEP: Duration = Duration::from_millis(200);

/// A cluster under attack.
#[derive(Debug)]
pub struct Scenario {
    world: World,
    mutant: Option<Mutant>,
    budgets: Budgets,
    /// The honest worker. It has the label that the `db` service requires, so it receives that service's secret.
    victim: NodeId,
    /// The task statuses that the victim has reported.
    victim_reports: BTreeMap<TaskId, TaskStatus>,
    /// A node that had the victim's label and has left the cluster.
    departed: NodeId,
    /// The attacker's current node.
    attacker: NodeId,
    /// The attacker's former node IDs, with which it has left the cluster. The attacker still holds their certificates
    /// and open sessions.
    abandoned: Vec<NodeId>,
    /// The times at which the attacker caused log entries.
    writes: Vec<Duration>,
}

/// A violated invariant.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{trace}invariant {invariant:?} is violated: {reason}")]
pub struct Violation {
    /// The invariant's name in [`INVARIANTS`], or `world` for one of the simulator's general invariants.
    pub invariant: &'static str,
    /// A description of the violation.
    pub reason: String,
    /// The last events before the violation.
    pub trace: String,
}

/// Runs a random sequence of attacks determined by `seed`.
///
/// # Errors
/// Returns the first violated invariant.
pub fn run(seed: u64, mutant: Option<Mutant>) -> Result<(), Violation> {
    let mut scenario = Scenario::new(seed, mutant);
    for _ in 0..STEPS {
        if let Some((name, attack)) = scenario.world.random.pick(ATTACKS).filter(|_| scenario.world.manager.is_leader) {
            scenario.world.trace.record(scenario.world.queue.now(), format!("attack: {name}"));
            attack(&mut scenario);
            scenario.check()?;
        }
        if scenario.world.random.chance(2) {
            // Healing also forces a leader change.
            scenario.world.heal();
        }
        scenario.advance();
        scenario.check()?;
    }
    Ok(())
}

impl Scenario {
    /// Advances one step: both workers send a heartbeat, the victim runs its tasks, and the leader plans.
    fn advance(&mut self) {
        let now = self.world.now();
        for node in [self.victim, self.attacker] {
            liveness::step(&mut self.world.manager.liveness, liveness::Event::Heartbeat(node), now);
        }
        if self.world.manager.is_leader {
            self.run_victim();
        }
        self.world.run_until(now + STEP);
    }

    fn check(&self) -> Result<(), Violation> {
        let violation = |invariant, reason| Violation { invariant, reason, trace: self.world.trace().text() };
        INVARIANTS.iter().try_for_each(|(name, check)| check(self).map_err(|reason| violation(*name, reason)))?;
        self.world.violation().map_or(Ok(()), |reason| Err(violation("world", reason.to_owned())))
    }
}
