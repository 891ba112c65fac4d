//! A leader that stalls while one node sends heartbeats and another has died.
//!
//! Heartbeats that arrive during a stall are read only after the deadlines have been checked, which is the worst order.

use std::time::Duration;

use manager::nodes::liveness::{Down, Event, Liveness, step};
use manager::scheduling::timing::heartbeat_interval;
use model::NodeId;
use testkit::Random;

const HEALTHY: NodeId = NodeId::from_random(1);
const DEAD: NodeId = NodeId::from_random(2);
const TICK: Duration = Duration::from_millis(10);

/// A deliberate bug in the handling of stalls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// The leader counts its own stall against the nodes.
    IgnoresStalls,
    /// Every stall restarts the deadline of a silent node.
    ExcusesEveryStall,
}

/// Runs one stall of any length, followed by short ones, such as a worker could cause by overloading the leader.
///
/// # Errors
/// Fails if the healthy node is marked down, or if the dead one is not within two timeouts of running time.
pub fn run(seed: u64, bug: Option<Bug>) -> Result<(), String> {
    let mut random = Random::new(seed);
    let mut liveness = Liveness::default();
    let [mut now, mut running, mut heartbeat_at] = [Duration::ZERO; 3];
    let mut stall_at = random.millis(10, 4000);
    let mut stall = random.millis(0, 20_000);
    step(&mut liveness, Event::Known(DEAD), now);

    let mut check_at = liveness.next_check(now);
    while running <= 2 * liveness.timeout() {
        if now >= stall_at {
            now += stall;
            (stall_at, stall) = (now + random.millis(10, 2000), random.millis(1000, 3000));
            if bug == Some(Bug::ExcusesEveryStall) {
                step(&mut liveness, Event::Heartbeat(DEAD), now);
            }
        }

        if let Some(due) = check_at.filter(|due| *due <= now) {
            if bug != Some(Bug::IgnoresStalls) {
                step(&mut liveness, Event::Woke { due }, now);
            }
            match step(&mut liveness, Event::Tick, now).as_slice() {
                [] => check_at = liveness.next_check(now),
                [Down(DEAD)] => return Ok(()),
                _ => return Err(format!("seed {seed}: the healthy node was marked down at {now:?}")),
            }
        }

        if now >= heartbeat_at {
            step(&mut liveness, Event::Heartbeat(HEALTHY), now);
            heartbeat_at = now + heartbeat_interval(liveness.timeout());
        }
        (now, running) = (now + TICK, running + TICK);
    }
    Err(format!("seed {seed}: the dead node is still ready at {now:?}"))
}
