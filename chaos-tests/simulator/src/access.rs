//! A simulation of `orca user`. While the usual faults are injected, an admin creates, renews and revokes users with a
//! few names, and some users expire.

use std::time::Duration;

use manager::state::{Command, UserCa};
use model::access::Role;
use model::{ApiUser, UserCertificate};
use testkit::Random;

use crate::RunConfig;
use crate::event::Author;
use crate::mutant::Mutant;
use crate::world::World;

const STEPS: u32 = 60;
const STEP: Duration = Duration::from_millis(250);
const NAMES: u64 = 3;

/// Runs the scenario for one seed.
///
/// # Errors
/// Returns the last events of the trace, followed by the first violated invariant.
pub fn run(run: RunConfig) -> Result<(), String> {
    let mut world = World::new(run);
    let mut random = Random::new(!run.seed);
    for step in 1..=STEPS {
        world.run_until(STEP * step);
        let name = format!("user{}", random.below(NAMES));
        let command = match random.below(13) {
            0 => Command::RevokeAllUsers,
            1..4 => Command::RevokeUser { name },
            10.. => {
                let now = world.leader_wall_time();
                let expires_at = now.plus(random.millis(500, 5000));
                let certificate = UserCertificate { pem: format!("{name}/{step}"), expires_at };
                let overlap_until = (random.below(2) == 0).then(|| now.plus(random.millis(1, 2000)));
                Command::RenewUser { name, certificate, overlap_until, ca: Box::<UserCa>::default() }
            }
            _ => {
                let serial = if run.mutant == Some(Mutant::IdentifiesUsersByName) { 0 } else { step };
                let certificate = format!("{name}/{serial}");
                let created_at = world.leader_wall_time();
                let expires_at = created_at.plus(random.millis(500, 5000));
                let user = ApiUser {
                    name,
                    role: Role::Viewer,
                    stacks: [].into(),
                    read_all: false,
                    certificate,
                    created_at,
                    expires_at,
                    previous: Vec::new(),
                    created_by: String::new(),
                };
                Command::CreateUser { user: Box::new(user), ca: Box::<UserCa>::default() }
            }
        };

        world.commit(Author::User, vec![command]);
        if let Some(violation) = world.violation() {
            return Err(format!("{}seed {}: {violation}", world.trace().text(), run.seed));
        }
    }
    Ok(())
}
