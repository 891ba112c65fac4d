//! This node's part in moves of volumes, and in standby copies.
//!
//! The managers decide the phases. The node works on the current step of each move until the step is done or no longer
//! current, and reports the outcome in its description. After a restart, it repeats the step.

mod offers;
mod source;
mod standby;
mod stream;
mod target;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use model::{
    LeaderClock, MoveId, MoveOutcome, MovePhase, MoveReport, NodeDescription, NodeId, StandbyAssignment, StandbyId,
    VolumeMove,
};
use tokio::sync::watch;
use tokio::task::JoinSet;
use volume::Volumes;

use crate::barrier::DescriptionBarrier;
use crate::containers::ContainerManager;
use crate::managers::ManagerEndpoints;
use crate::network::NetworkController;
use crate::offload::blocking;
use crate::volumes::capture::Captures;
use crate::{Error, Result, clock};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of characters of a reported error, which may come from the other node.
const ERROR_MAX: usize = 500;

/// The moves and standby copies that a manager has last assigned to this node.
#[derive(Debug, Clone, Default, PartialEq)]
struct Assigned {
    /// This node's ID. `None` until a manager has responded, and after the agent has stopped.
    node: Option<NodeId>,
    moves: Vec<VolumeMove>,
    standbys: BTreeMap<StandbyId, (StandbyAssignment, LeaderClock)>,
}

impl Assigned {
    fn get(&self, id: MoveId) -> Option<&VolumeMove> {
        self.moves.iter().find(|it| it.id == id)
    }

    /// Returns whether a move or a standby copy has an ID with these bits.
    fn contains(&self, id: u128) -> bool {
        self.get(MoveId::from_random(id)).is_some() || self.standbys.contains_key(&StandbyId::from_random(id))
    }
}

/// Why a step is not done.
enum StepError {
    Temporary(String),
    Permanent(String),
}

impl From<Error> for StepError {
    fn from(error: Error) -> Self {
        Self::Temporary(error.to_string())
    }
}

/// The components of the node that moves and standby copies need.
pub(crate) struct NodeParts {
    pub containers: ContainerManager,
    pub volumes: Arc<Volumes>,
    pub captures: Arc<Captures>,
    pub networks: Arc<NetworkController>,
    pub barrier: Arc<DescriptionBarrier>,
    pub description: watch::Sender<NodeDescription>,
    /// Returns whether the disk at a path is well clear of disk pressure.
    pub has_room: fn(&Path) -> bool,
    /// Returns the free bytes of the disk at a path.
    pub free_bytes: fn(&Path) -> u64,
}

/// Sends, receives, activates and deletes the volumes that move from or to this node.
pub struct VolumeMover {
    node: NodeParts,
    managers: watch::Receiver<ManagerEndpoints>,
    assigned: watch::Sender<Assigned>,
    reports: watch::Sender<BTreeMap<MoveId, MoveReport>>,
    /// The number of the latest connection of each move or standby copy. A new connection ends the previous one.
    connections: watch::Sender<BTreeMap<u128, u64>>,
    offers: offers::Offers,
    standbys: standby::Standbys,
}

impl VolumeMover {
    pub(crate) fn new(node: NodeParts, managers: watch::Receiver<ManagerEndpoints>) -> Self {
        let (assigned, reports, connections, offers) = Default::default();
        Self { node, managers, assigned, reports, connections, offers, standbys: standby::Standbys::default() }
    }

    /// Returns the reports for the node's description.
    pub(crate) fn reports(&self) -> watch::Receiver<BTreeMap<MoveId, MoveReport>> {
        self.reports.subscribe()
    }

    /// Applies the moves that a manager has just sent. Call it before starting the tasks of the same message, which may
    /// need a volume that was fenced until now.
    pub(crate) fn assign(&self, node: NodeId, moves: &[VolumeMove], standbys: &[StandbyAssignment]) {
        let standbys = self.assigned.borrow().with_clocks(standbys, clock::now().monotonic);
        let next = Assigned { node: Some(node), moves: moves.to_vec(), standbys };
        if *self.assigned.borrow() != next {
            self.connections.send_modify(|connections| connections.retain(|id, _| next.contains(*id)));
            self.assigned.send_replace(next);
            self.node.volumes.set_moves(node, moves);
        }
    }

    /// Ends the transfers in progress, and leaves their files for the next daemon.
    pub(crate) fn stop(&self) {
        self.assigned.send_replace(Assigned::default());
    }

    /// Works on the assigned moves until the agent shuts down.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut changes = self.assigned.subscribe();
        let mut workers = JoinSet::new();
        let mut active = Vec::new();
        loop {
            let Assigned { node, moves, .. } = changes.borrow_and_update().clone();
            for id in moves.iter().map(|it| it.id) {
                if !active.contains(&id) {
                    active.push(id);
                    workers.spawn(self.clone().follow(id));
                }
            }

            let volumes = self.node.volumes.clone();
            let needed = active.clone();
            let discard = move || Ok(volumes.discard_incoming(|id| node.is_none() || needed.contains(&id))?);
            if let Err(error) = blocking("deleting a partial copy", discard).await {
                tracing::warn!(%error, "failed to delete the partial copy of a volume");
            }

            tokio::select! {
                _ = changes.changed() => {}
                Some(Ok(ended)) = workers.join_next() => active.retain(|id| *id != ended),
            }
        }
    }

    /// Takes this node's steps of a move, one at a time. Returns `id` when the move is no longer assigned.
    async fn follow(self: Arc<Self>, id: MoveId) -> MoveId {
        let copies = target::Copies::default();
        loop {
            let assigned = self.assigned.borrow().clone();
            let Some(step) = assigned.get(id) else { break };
            if step.actor() == assigned.node {
                let (outcome, error) = match self.take_step(step, &copies).await {
                    Ok(()) => (MoveOutcome::Done, String::new()),
                    Err(StepError::Temporary(error)) => (MoveOutcome::Retrying, error),
                    Err(StepError::Permanent(error)) => (MoveOutcome::Failed, error),
                };

                let error = self.explain_space(error).await;
                let error: String = error.chars().take(ERROR_MAX).collect();
                if self.report(MoveReport { id, step: step.step, outcome, bytes: 0, error: error.clone() }) {
                    tracing::info!(volume = step.names(), phase = ?step.phase, ?outcome, ?error, "volume move");
                }

                if outcome == MoveOutcome::Retrying {
                    let _ = tokio::time::timeout(RETRY_INTERVAL, self.superseded(step)).await;
                    continue;
                }
            } else if Some(step.source) == assigned.node && step.is_transferring() {
                tokio::select! {
                    () = self.offer_connections(step) => {}
                    () = self.superseded(step) => {}
                }
            }
            self.superseded(step).await;
        }

        self.offers.forget(id);

        self.reports.send_if_modified(|reports| reports.remove(&id).is_some());
        id
    }

    /// Adds what takes the disk space to an error about space.
    async fn explain_space(&self, error: String) -> String {
        crate::space::explain(self.node.containers.paths().data(), crate::space::Reader::Stack, error).await
    }

    /// Returns a future that completes when `step` is no longer the current step of its move.
    fn superseded(&self, step: &VolumeMove) -> impl Future<Output = ()> + Send + use<> {
        let mut changes = self.assigned.subscribe();
        let step = step.clone();
        async move { drop(changes.wait_for(|assigned| assigned.get(step.id) != Some(&step)).await) }
    }

    /// Publishes a report, and returns whether it differs from the previous one.
    fn report(&self, report: MoveReport) -> bool {
        self.reports.send_if_modified(|reports| reports.insert(report.id, report.clone()) != Some(report))
    }

    async fn take_step(&self, step: &VolumeMove, copies: &target::Copies) -> Result<(), StepError> {
        let containers = &self.node.containers;
        let volumes = self.node.volumes.clone();
        let moving = step.clone();
        match step.phase {
            MovePhase::Copying | MovePhase::Verifying => self.fetch(step, copies).await?,
            MovePhase::Releasing => match blocking("releasing a volume", move || Ok(volumes.release(&moving)?)).await {
                Err(error @ Error::Volume { .. }) => return Err(StepError::Permanent(error.to_string())),
                released => released?,
            },
            MovePhase::Activating if step.promotion.is_some() => self.promote(step).await?,
            MovePhase::Cleaning if step.promotion.is_some() => self.preserve_replaced(step).await?,
            MovePhase::Activating => {
                blocking("activating a volume", move || Ok(volumes.activate(&moving)?)).await?;
                for name in step.volumes.keys() {
                    containers.save_new_volume(name).await?;
                }
            }
            MovePhase::Returning => blocking("taking a volume back", move || Ok(volumes.take_back(&moving)?)).await?,
            MovePhase::Cleaning => {
                for name in step.volumes.keys() {
                    containers.remove_moved_volume(name, step.id, step.kept_name(name)).await?;
                }
            }
            MovePhase::Stopping | MovePhase::Complete | MovePhase::Failed => {}
        }
        Ok(())
    }
}
