//! A simulation of `swarm join --import`. While the usual faults are injected, nodes request, alter and replay imports,
//! and a user approves and revokes some of the imports.

use std::collections::BTreeSet;
use std::time::Duration;

use manager::import::{Review, review};
use manager::state::Command;
use model::{LocalState, Meta, NodeDescription, NodeId, NodeState, Service, ServiceId, ServiceMode, ServiceSpec};

use crate::RunConfig;
use crate::event::Author;
use crate::mutant::Mutant;
use crate::random::Random;
use crate::world::World;

const STEPS: u32 = 60;
const STEP: Duration = Duration::from_millis(250);
/// Nodes that have joined the cluster but never connect.
const JOINERS: [NodeId; 2] = [NodeId::from_random(1), NodeId::from_random(2)];
/// The number of distinct imports. It is kept small so that requests and approvals often match.
const SERVICES: u64 = 3;
const PREFIX: &str = "imported-";

/// The import counts of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ImportStats {
    /// Imports that added a service.
    pub imported: u32,
    /// Requests that changed nothing.
    pub rejected: u32,
}

/// Returns an import of one service. The `altered` variant has the same IDs but is privileged.
fn projects(number: u64, altered: bool) -> LocalState {
    let mode = ServiceMode::Replicated { replicas: 0 };
    let mut spec = ServiceSpec { name: format!("{PREFIX}{number}"), mode, ..ServiceSpec::default() };
    spec.container.privileged = altered;
    let service = Service::new(ServiceId::from_random(number.into()), Meta::default(), spec, false);
    LocalState { services: vec![service], ..LocalState::default() }
}

fn imported(world: &World) -> impl Iterator<Item = &Service> {
    world.state().services.values().filter(|service| service.spec.name.starts_with(PREFIX))
}

/// Runs the import scenario for one seed. The simulated user never approves an altered import.
///
/// # Errors
/// Returns the last events of the trace, followed by the first violated invariant.
pub fn run(run: RunConfig) -> Result<ImportStats, String> {
    let (mut world, mut random) = (World::new(run), Random::new(!run.seed));
    for node in JOINERS {
        let register = Command::RegisterNode { node, description: NodeDescription::default() };
        world.commit(Author::Nodes, vec![register, Command::SetNodeState { node, state: NodeState::Down }]);
    }
    let (mut outcome, mut shown) = (ImportStats::default(), BTreeSet::new());
    for step in 1..=STEPS {
        world.run_until(STEP * step);
        match random.below(10) {
            0..3 => {
                let approved = random.chance(80);
                let id = random.pick(&Vec::from_iter(shown.iter().cloned()));
                world.commit(Author::User, Vec::from_iter(id.map(|id| Command::SetImportApproval { id, approved })));
            }
            3 => {
                let remove =
                    |it: &Service| Command::WithdrawService { service: it.id, expected_version: it.meta.version };
                let commands = imported(&world).map(remove).collect();
                world.commit(Author::User, commands);
            }
            _ => {
                let (node, altered) = (random.pick(&JOINERS).unwrap_or(JOINERS[0]), random.chance(30));
                let before = imported(&world).count();
                let id = request(&mut world, node, projects(random.below(SERVICES), altered));
                shown.extend(id.filter(|_| !altered));
                let is_added = imported(&world).count() > before;
                outcome.imported += u32::from(is_added);
                outcome.rejected += u32::from(!is_added);
            }
        }
        if imported(&world).any(|service| service.spec.container.privileged) {
            world.record_violation("an altered import was accepted without approval".into());
        }
        if let Some(violation) = world.violation() {
            return Err(format!("{}seed {}: {violation}", world.trace().text(), run.seed));
        }
    }
    Ok(outcome)
}

/// Sends an import request and returns the import ID if approval is still pending. An unapproved import is proposed
/// anyway, to test that `apply` rejects it too.
fn request(world: &mut World, node: NodeId, projects: LocalState) -> Option<String> {
    match review(world.state(), node, projects.clone(), world.leader_wall_time()).ok()? {
        Review::Approved { command, .. } => {
            world.commit(Author::Nodes, vec![*command]);
            None
        }
        Review::Pending(pending) => {
            let approval = Command::SetImportApproval { id: pending.id.clone(), approved: true };
            let approval = (world.mutant == Some(Mutant::ApprovesImports)).then_some(approval);
            let import = Command::ImportProjects { node, projects: Box::new(projects) };
            world.commit(Author::Nodes, approval.into_iter().chain([import]).collect());
            Some(pending.id)
        }
    }
}
