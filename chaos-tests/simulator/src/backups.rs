//! A simulation of two months of backups. The real planner, retention and state machine run against a model of the
//! target, while runs fail, leaders change, the clock jumps, and a worker attacks the retention. The invariants are
//! checked against the target:
//!
//! - every recorded backup exists, and so does a snapshot that the managers have no record of
//! - the backups from before the attack outlive it by a week
//! - once the faults have ended, no backup is overdue, and nothing remains of expired and interrupted ones

pub mod rebuild;
pub mod replacement;

use std::collections::BTreeSet;
use std::time::Duration;

use manager::backups::plan::{Activity, plan};
use manager::backups::records;
use manager::backups::sources::Item;
use manager::rules::apply::apply;
use manager::state::backups::{BackupChange, Password, StoredTarget};
use manager::state::{Command, Entry, IdSource, State, codec};
use model::{
    Backup, BackupContent, BackupId, BackupOperation, BackupPolicy, BackupRepository, BackupTarget, ClusterId,
    NetworkId, NodeDescription, NodeId, ProjectBackup, Retention, Timestamp,
};
use testkit::Random;

const STEP: Duration = Duration::from_secs(4 * 3600);
const STEPS_PER_DAY: u32 = 6;
const ATTACK_STEP: u32 = 20 * STEPS_PER_DAY;
const FAULTY_STEPS: u32 = 40 * STEPS_PER_DAY;
/// The healthy part is longer than the grace period.
const ALL_STEPS: u32 = 60 * STEPS_PER_DAY;
/// A snapshot from before the managers were restored.
const UNKNOWN: &str = "unknown";

/// Deliberate bugs that the invariants must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// Pruning keeps only the recorded backups.
    PrunesUnknown,
    /// A new policy applies immediately.
    NoGrace,
    /// A snapshot is written before the state knows about it.
    WritesUnannounced,
    NeverRetries,
}

struct Simulation {
    mutant: Option<Mutant>,
    random: Random,
    ids: IdSource,
    /// The leader's clock.
    now: Timestamp,
    state: State,
    /// The node with the volume.
    node: NodeId,
    /// The size of the volume.
    bytes: u64,
    /// The snapshots in the target.
    stored: BTreeSet<String>,
}

/// Runs the simulation for one seed.
///
/// # Errors
/// Returns the first violated invariant.
pub fn run(seed: u64, mutant: Option<Mutant>) -> Result<(), String> {
    let mut world = Simulation::new(seed, mutant)?;
    let mut precious = BTreeSet::new();
    for step in 0..ALL_STEPS {
        if step == ATTACK_STEP {
            precious.extend(world.record()?.good().rev().take(5).map(|backup| backup.snapshot.clone()));
            world.report_policy(1)?;
        }

        world.step(step < FAULTY_STEPS)?;
        if step < ATTACK_STEP + 7 * STEPS_PER_DAY && !precious.is_subset(&world.stored) {
            return Err("a worker has pushed out good backups".into());
        }
    }

    let record = world.record()?;
    if record.is_overdue(world.now) {
        return Err("a backup is overdue".into());
    }
    // What has expired during the last day is not pruned yet.
    let unpruned = record.upkeep.discarded.len().min(2 * STEPS_PER_DAY as usize);
    if world.stored.len() > 2 + unpruned { Err("snapshots were left behind".into()) } else { Ok(()) }
}

impl Simulation {
    fn new(seed: u64, mutant: Option<Mutant>) -> Result<Self, String> {
        let mut world = Self {
            mutant,
            random: Random::new(seed),
            ids: IdSource::new(3),
            now: Timestamp::from_date(2027, 1, 1, 600),
            state: State::default(),
            node: NodeId::from_random(4),
            bytes: 1,
            stored: [UNKNOWN.to_owned()].into(),
        };
        let target = StoredTarget {
            target: BackupTarget { name: "offsite".into(), ..BackupTarget::default() },
            url: String::new(),
            s3: Default::default(),
            password: Password(String::new()),
            seed: Password(String::new()),
            adopted: Default::default(),
            version: 0,
        };

        world.commit(Command::Bootstrap { cluster: ClusterId::from_random(1), bridge: NetworkId::from_random(2) })?;
        world.commit(Command::SetLevel { level: manager::LEVEL })?;
        world.commit(Command::ChangeBackups(BackupChange::PutTarget(Box::new(target))))?;
        world.report_policy(5)?;
        Ok(world)
    }

    fn report_policy(&mut self, last: u32) -> Result<(), String> {
        let keep = Retention { last, ..Retention::default() };
        let policy = BackupPolicy { schedule: "@hourly".into(), keep, ..BackupPolicy::new("offsite") };
        let description = NodeDescription {
            volumes: ["data".to_owned()].into(),
            project_backups: vec![ProjectBackup { volume: "data".into(), service: "db".into(), project: None, policy }],
            ..NodeDescription::default()
        };
        self.commit(Command::RegisterNode { node: self.node, description })
    }

    fn step(&mut self, has_faults: bool) -> Result<(), String> {
        self.now = self.now.plus(STEP);
        if has_faults && self.random.chance(3) {
            let year = if self.random.chance(50) { 2001 } else { 2090 };
            self.now = Timestamp::from_date(year, 1, 1, 600);
        }

        // Enough rounds for a backup, the changes around it and a pruning.
        for _ in 0..4 {
            let next = plan(&self.state, Activity::default(), self.now, &mut self.ids);
            next.changes.into_iter().try_for_each(|change| self.commit(Command::ChangeBackups(change)))?;
            next.backups.into_iter().flatten().try_for_each(|item| self.back_up(item, has_faults))?;
            if let Some((_, BackupOperation::Prune)) = next.upkeep {
                self.prune()?;
            }
        }

        let has_recorded = self.record()?.backups.iter().all(|backup| self.stored.contains(&backup.snapshot));
        if has_recorded && self.stored.contains(UNKNOWN) { Ok(()) } else { Err("a backup was deleted".into()) }
    }

    fn back_up(&mut self, Item { source, kind, .. }: Item, has_faults: bool) -> Result<(), String> {
        let at = self.now;
        if self.mutant == Some(Mutant::NeverRetries) && !self.record()?.failures.is_empty() {
            return Ok(());
        }
        if has_faults && self.random.chance(10) {
            return self.update(|it| records::fail(it, BackupOperation::Backup, "injected fault", at));
        }

        let id = BackupId::from_random(self.ids.next_id());
        let snapshot = id.to_string();
        if self.mutant != Some(Mutant::WritesUnannounced) {
            self.update(|it| records::discard(it, snapshot.clone(), at))?;
        }
        self.stored.insert(snapshot.clone());

        if has_faults && self.random.chance(10) {
            // The next leader has only the state.
            self.state = codec::decode_state(&codec::encode_state(&self.state)).map_err(|error| error.to_string())?;
            return Ok(());
        }

        if self.mutant == Some(Mutant::NoGrace) {
            self.update(|it| it.upkeep.policy = None)?;
        }
        let grace = Duration::ZERO;
        let backup = Backup {
            id,
            at,
            snapshot,
            kind,
            content: BackupContent::Files,
            files: 1,
            bytes: self.bytes,
            added_bytes: 1,
            is_incomplete: false,
            headroom: model::BackupHeadroom::default(),
            is_damaged: false,
            grace,
        };
        let may_expire = self.state.backups.may_prune(&source.policy.target);
        self.update(|it| records::add(it, backup, &source.policy, source.id, may_expire))
    }

    fn prune(&mut self) -> Result<(), String> {
        let listed = if self.mutant == Some(Mutant::PrunesUnknown) { BTreeSet::new() } else { self.stored.clone() };
        self.stored = &self.stored & &records::kept_snapshots(&self.record()?, listed);
        self.update(records::pruned)
    }

    fn record(&self) -> Result<BackupRepository, String> {
        let own = self.state.backups.all().find(|it| !it.upkeep.is_inherited);
        own.cloned().ok_or_else(|| "the volume has no repository".to_owned())
    }

    fn update(&mut self, change: impl FnOnce(&mut BackupRepository)) -> Result<(), String> {
        let mut record = self.record()?;
        change(&mut record);
        self.commit(Command::ChangeBackups(BackupChange::PutRepository(Box::new(record))))
    }

    fn commit(&mut self, command: Command) -> Result<(), String> {
        apply(&mut self.state, &Entry::new(self.now, vec![command])).map(drop).map_err(|error| error.to_string())
    }
}
