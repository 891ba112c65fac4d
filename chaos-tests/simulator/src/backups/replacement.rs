//! A simulation of a volume that is emptied, and then ignored for a month. Its invariants:
//!
//! - the last backup with the data stays in the target
//! - no backup of the empty volume is ever the clear choice of a restore or a rebuild

use manager::backups::replacement;
use model::{BackupChoice, Timestamp};

use super::{STEPS_PER_DAY, Simulation};

/// Deliberate bugs that the invariants must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// The next backup counts as a confirmation.
    SettlesItself,
}

/// Runs the simulation for one seed.
///
/// # Errors
/// Returns the first violated invariant.
pub fn run(seed: u64, mutant: Option<Mutant>) -> Result<(), String> {
    let mut world = Simulation::new(seed, None)?;
    for _ in 0..STEPS_PER_DAY + world.random.below(10) as u32 {
        world.step(false)?;
    }
    let data = world.record()?.last_good().ok_or("the volume has no backup")?.snapshot.clone();

    world.bytes = 0;
    for _ in 0..30 * STEPS_PER_DAY {
        world.step(false)?;
        if mutant == Some(Mutant::SettlesItself) {
            world.update(replacement::settle)?;
        }

        if !world.stored.contains(&data) {
            return Err("the last backup with the data has expired".into());
        }
        if matches!(world.record()?.choose(Timestamp(i64::MAX)), Some(BackupChoice::Clear(it)) if it.bytes == 0) {
            return Err("the empty volume would be restored".into());
        }
    }
    Ok(())
}
