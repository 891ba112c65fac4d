//! A simulation of a rebuild, with the real scheduler and restore planner. Its invariants:
//!
//! - no task is assigned before its lost volume is restored, and one is assigned afterwards
//! - a spare node gets the volume of a replacement that is lost before the restore
//! - nothing expires or is pruned before the confirmation, and backups expire afterwards

use std::collections::{BTreeMap, BTreeSet};

use manager::backups::plan::Activity;
use manager::backups::rebuild::first_state::{self, NewCluster};
use manager::backups::{cluster, records};
use manager::rules::apply::apply;
use manager::rules::plan;
use manager::state::backups::{BackupChange, StoredTarget};
use manager::state::rebuild::Rebuild;
use manager::state::{Command, Entry, IdSource, codec};
use model::{
    BackupId, BackupOperation, BackupRepository, ClusterId, Mount, MountSource, NodeDescription, NodeId, NodeState,
    RestartCondition, ServiceKind, ServiceMode, ServiceSpec, UpdateConfig,
};

use super::{STEP, STEPS_PER_DAY, Simulation};

/// Deliberate bugs that the invariants must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// The records of volumes are removed with their nodes.
    ForgetsLostVolumes,
    /// The rebuilt cluster does not wait for a confirmation.
    NoHold,
    /// No spare node takes over from a replacement that is down.
    KeepsDownReplacement,
}

/// Runs the simulation for one seed.
///
/// # Errors
/// Returns the first violated invariant.
pub fn run(seed: u64, mutant: Option<Mutant>) -> Result<(), String> {
    let mut world = Simulation::new(seed, None)?;
    (0..STEPS_PER_DAY).try_for_each(|_| world.step(false))?;
    world.commit(Command::CreateService { spec: Box::new(database()), ids: IdSource::new(9) })?;

    world.rebuild()?;
    match mutant {
        Some(Mutant::ForgetsLostVolumes) => world.state.volumes = Default::default(),
        Some(Mutant::NoHold) => world.confirm()?,
        Some(Mutant::KeepsDownReplacement) | None => {}
    }

    if seed.is_multiple_of(2) {
        world.replace_node(mutant)?;
    }
    world.check_restore()?;
    world.check_retention()
}

/// Returns a global service. No slot binds it to its data, so only the rebuild makes it wait.
fn database() -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: "db".into(),
        kind: ServiceKind::Swarm(UpdateConfig::default()),
        rollback: Some(UpdateConfig::default()),
        mode: ServiceMode::Global,
        ..ServiceSpec::default()
    };

    let source =
        MountSource::Volume { name: Some("data".into()), no_copy: false, subpath: None, spec: Default::default() };
    spec.container.image = "orca/demo".into();
    spec.container.restart.condition = RestartCondition::Always;
    spec.container.mounts.push(Mount { target: "/data".into(), read_only: false, source });
    spec
}

impl Simulation {
    fn rebuild(&mut self) -> Result<(), String> {
        self.node = NodeId::from_random(5);
        let plan = Rebuild {
            source: ClusterId::from_random(1),
            history: String::new(),
            saved_at: self.now,
            target: "offsite".into(),
            old_nodes: Vec::new(),
            volumes: BTreeMap::new(),
            hostnames: Vec::new(),
            awaited_nodes: 0,
            notes: Vec::new(),
        };
        let new = NewCluster {
            id: ClusterId::from_random(6),
            identity: None,
            node: self.node,
            surviving: BTreeMap::new(),
            until: self.now,
            plan,
        };

        self.state = first_state::rebuild(&self.state, new, self.now).map_err(|error| error.to_string())?;
        self.commit(Command::RegisterNode { node: self.node, description: NodeDescription::default() })
    }

    /// Loses the replacement. The next one joins before or after the leader notices.
    fn replace_node(&mut self, mutant: Option<Mutant>) -> Result<(), String> {
        let plan = self.state.backups.rebuild.clone();
        let lost = std::mem::replace(&mut self.node, NodeId::from_random(7));
        let mut commands = [
            Command::RegisterNode { node: self.node, description: NodeDescription::default() },
            Command::SetNodeState { node: lost, state: NodeState::Down },
        ];
        if self.random.chance(50) {
            commands.reverse();
        }

        for command in commands {
            self.commit(command)?;
            if self.schedule()? {
                return Err("a task was assigned before the replacement had its volume".into());
            }
        }

        if mutant == Some(Mutant::KeepsDownReplacement) {
            self.state.backups.rebuild = plan;
        }
        Ok(())
    }

    fn check_restore(&mut self) -> Result<(), String> {
        loop {
            if self.schedule()? {
                return Err("a task was assigned before its volume was restored".into());
            }
            if self.try_restore()? {
                break;
            }
        }

        if self.schedule()? { Ok(()) } else { Err("no task uses the restored volume".into()) }
    }

    /// Lets a new leader reconcile. Returns whether a task has a node.
    fn schedule(&mut self) -> Result<bool, String> {
        self.now = self.now.plus(STEP);
        self.state = codec::decode_state(&codec::encode_state(&self.state)).map_err(|error| error.to_string())?;

        // Enough rounds to create a task, allocate its addresses and assign it.
        for _ in 0..4 {
            let commands = plan::plan(&self.state, self.now, &mut self.ids).plan.commands;
            if !commands.is_empty() {
                apply(&mut self.state, &Entry::new(self.now, commands)).map_err(|error| error.to_string())?;
            }
        }
        Ok(self.state.tasks.values().any(|task| task.node.is_some()))
    }

    /// Runs the planned restore, and returns whether it has succeeded.
    fn try_restore(&mut self) -> Result<bool, String> {
        let mut next = cluster::plan::plan(&self.state, self.node, &Activity::default(), self.now, &mut self.ids);
        let restore = next.restores.pop().ok_or("no restore is planned")?;
        if self.random.chance(30) {
            restore.changes().into_iter().try_for_each(|change| self.commit(Command::ChangeBackups(change)))?;
            return Ok(true);
        }

        for (_, chosen) in &restore.volumes {
            let mut record = BackupRepository::clone(&self.state.backups.repositories[&chosen.id]);
            records::fail(&mut record, BackupOperation::Restore, "injected fault", self.now);
            self.commit(Command::ChangeBackups(BackupChange::PutRepository(Box::new(record))))?;
        }
        Ok(false)
    }

    fn check_retention(&mut self) -> Result<(), String> {
        self.report_policy(1)?;
        for _ in 0..5 * STEPS_PER_DAY {
            let recorded = self.recorded();
            let stored = self.stored.clone();
            self.step(true)?;
            if !recorded.is_subset(&self.recorded()) || !stored.is_subset(&self.stored) {
                return Err("a backup has expired before the confirmation".into());
            }
        }

        let held = self.recorded();
        self.confirm()?;
        // This outlasts the grace period after a jump of the clock.
        (0..20 * STEPS_PER_DAY).try_for_each(|_| self.step(false))?;
        if held.is_subset(&self.recorded()) { Err("nothing expires after the confirmation".into()) } else { Ok(()) }
    }

    fn recorded(&self) -> BTreeSet<BackupId> {
        self.state.backups.all().flat_map(|it| &it.backups).map(|backup| backup.id).collect()
    }

    fn confirm(&mut self) -> Result<(), String> {
        let current = self.state.backups.targets.get("offsite").ok_or("the target is gone")?;
        let mut stored = StoredTarget::clone(current);
        stored.target.is_held = false;
        self.commit(Command::ChangeBackups(BackupChange::PutTarget(Box::new(stored))))
    }
}
