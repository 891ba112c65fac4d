//! Retires a server: the inverse of [`servers::add`](crate::servers::add).
//!
//! [`check`] changes nothing. [`promote`] and then [`finish`] execute its plan. In between, the caller switches to
//! the plan's [contact](Plan::contact), so that it still reaches a manager if it is interrupted.

mod facts;
mod plan;

use std::collections::BTreeSet;
use std::fmt;
use std::time::{Duration, Instant};

use api::client::{Connection, status_message};
use api::control::{RemoveNodeRequest, WatchAuditLogRequest};
use api::node::MissingImagesRequest;
use api::swarm::LeaveRequest;
use model::{ClusterVolume, Node, NodeId, NodeRole, NodeState, VolumeMove};

use crate::volume_moves::{self, Slots};
use crate::{Reporter, drain, nodes, persistently, swarm};
use facts::Facts;
pub use plan::{Obstacle, Plan, Step};

/// How long a remaining manager may take to copy the node's images.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(300);
const IMAGE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The node to retire, and what the operator has confirmed.
pub struct Request {
    pub node: NodeId,
    /// The nodes that the client can connect to directly.
    pub addressed: BTreeSet<NodeId>,
    /// Whether the cluster may continue without the plan's [losses](Plan::losses).
    pub accepts_data_loss: bool,
    /// Whether the node is switched off, so that no task writes there.
    pub is_node_off: bool,
}

/// The obstacles to a retirement.
#[derive(Debug)]
pub struct Refusal {
    node: String,
    blockers: Vec<Obstacle>,
    losses: Vec<Obstacle>,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot retire {}:", self.node)?;
        for Obstacle { subject, problem, way_out } in self.blockers.iter().chain(&self.losses) {
            write!(f, "\n  {subject}: {problem}.\n    {way_out}.")?;
        }

        if !self.losses.is_empty() {
            let subjects = Vec::from_iter(self.losses.iter().map(|loss| loss.subject.as_str())).join(", ");
            write!(f, "\nTo continue without the data of these, add --accept-data-loss: {subjects}.")?;
        }
        Ok(())
    }
}

/// The reason why a node was not retired.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The plan has obstacles.
    #[error("{0}")]
    Refused(Refusal),
    /// No remaining manager has these images.
    #[error(
        "the other manager has not copied these images within {} s: {}. Check its disk space with `orca system df`",
        IMAGE_TIMEOUT.as_secs(),
        .0.join(", ")
    )]
    ImagesMissing(Vec<String>),
    /// A step has ended, but is still needed.
    #[error("this step has had no effect: {0}")]
    NoEffect(Step),
    /// A request or a step has failed.
    #[error(transparent)]
    Step(#[from] crate::Error),
}

/// Plans the retirement. Returns `None` if the node is not in the cluster.
///
/// # Errors
/// Returns [`Error::Refused`] if the plan has an obstacle that the request does not accept.
pub async fn check(client: &mut Connection, request: &Request) -> Result<Option<Plan>, Error> {
    let Some(facts) = persistently(async || Facts::observe(client, request).await).await? else { return Ok(None) };
    let plan = plan::plan(&facts);
    refuse_obstacles(&plan, if request.accepts_data_loss { &plan.losses } else { &[] })?;
    Ok(Some(plan))
}

/// Returns whether the audit log shows the removal of a node with this hostname or ID.
pub async fn was_removed(client: &mut Connection, name: &str) -> crate::Result<bool> {
    let request = WatchAuditLogRequest { since: Some(0), ..WatchAuditLogRequest::default() };
    let mut events = client.control.watch_audit_log(request).await?.into_inner();

    while let Some(event) = events.message().await? {
        if event.kind == "node" && event.action == "remove" && (event.name == name || event.id == name) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn refuse_obstacles(plan: &Plan, accepted: &[Obstacle]) -> Result<(), Error> {
    let is_new = |loss: &&Obstacle| accepted.iter().all(|known| known.subject != loss.subject);
    let losses = Vec::from_iter(plan.losses.iter().filter(is_new).cloned());
    if losses.is_empty() && plan.blockers.is_empty() {
        return Ok(());
    }
    Err(Error::Refused(Refusal { node: plan.node.name(), blockers: plan.blockers.clone(), losses }))
}

/// Executes the promotion in `plan`, if it has one.
pub async fn promote(client: &mut Connection, plan: &Plan, reporter: &impl Reporter) -> Result<(), Error> {
    for step in &plan.steps {
        if let Step::Promote(node) = step {
            change_role(client, node, NodeRole::Manager, reporter).await?;
        }
    }
    Ok(())
}

/// Retires the node through `manager`, which is another one. `server` is a connection to the node itself.
///
/// Plans again before each step, and stops if that finds a loss that the `confirmed` plan does not have.
pub async fn finish(
    manager: &mut Connection,
    server: Option<Connection>,
    request: &Request,
    confirmed: &Plan,
    reporter: &impl Reporter,
) -> Result<(), Error> {
    let mut done = Vec::new();
    while let Some(facts) = persistently(async || Facts::observe(manager, request).await).await? {
        let plan = plan::plan(&facts);
        refuse_obstacles(&plan, &confirmed.losses)?;

        // The state does not show whether these have ended, so each run takes them once.
        let is_pending = |step: &&Step| !matches!(step, Step::CopyImages | Step::Drain) || !done.contains(*step);
        let Some(step) = plan.steps.iter().find(is_pending).cloned() else { break };
        if done.contains(&step) {
            return Err(Error::NoEffect(step));
        }

        let node = &plan.node;
        match &step {
            Step::Promote(successor) => change_role(manager, successor, NodeRole::Manager, reporter).await?,
            Step::CopyImages => wait_for_images(manager, &facts.images, request, reporter).await?,
            Step::MoveVolume(name) => move_volume(manager, node, name, reporter).await?,
            Step::PromoteStandby(name) => promote_standby(manager, name, request, reporter).await?,
            Step::Drain => {
                drain::vacate(manager, node, &plan.abandoned, reporter).await?;
                reporter.done("Node", &node.name(), "Drained");
            }
            Step::Demote => change_role(manager, node, NodeRole::Worker, reporter).await?,
            // A server that has left no longer answers, so there is no new plan between these two.
            Step::Leave | Step::Remove => {
                let has_left = node.key.is_empty() || leave(server, node, reporter).await;
                remove(manager, &plan, facts.has_reservation, reporter).await?;
                reporter.done("Node", &node.name(), describe_removal(node, has_left));
                return Ok(());
            }
        }
        done.push(step);
    }
    Ok(())
}

async fn change_role(
    client: &mut Connection,
    node: &Node,
    role: NodeRole,
    reporter: &impl Reporter,
) -> crate::Result<()> {
    nodes::set_role(client, node, role, reporter).await?;
    reporter.done("Node", &node.name(), if role == NodeRole::Manager { "Promoted" } else { "Demoted" });
    Ok(())
}

/// Waits until `manager` has copied `images`, which every manager does automatically.
async fn wait_for_images(
    manager: &mut Connection,
    images: &BTreeSet<String>,
    request: &Request,
    reporter: &impl Reporter,
) -> Result<(), Error> {
    let start = Instant::now();
    let mut shown = BTreeSet::new();
    loop {
        let wanted = MissingImagesRequest { images: images.iter().cloned().collect() };
        let reply = persistently(async || manager.node.missing_images(wanted.clone()).await).await?;
        let missing = Vec::from_iter(reply.into_inner().images.into_iter().map(|it| it.image));
        if missing.is_empty() {
            return Ok(());
        }

        if start.elapsed() > IMAGE_TIMEOUT {
            let error = Error::ImagesMissing(missing);
            if !request.accepts_data_loss {
                return Err(error);
            }
            reporter.warn(&error.to_string());
            return Ok(());
        }

        for image in missing.iter().filter(|image| shown.insert(image.to_string())) {
            let name = image.split_once('@').map_or(image.as_str(), |(name, _)| name);
            reporter.working("Image", name, "Copying to another manager");
        }
        tokio::time::sleep(IMAGE_POLL_INTERVAL).await;
    }
}

async fn move_volume(manager: &mut Connection, node: &Node, name: &str, reporter: &impl Reporter) -> crate::Result<()> {
    let failing = volume_moves::failing_slots(manager, node.id).await?;
    let copy = ClusterVolume::new(name.to_owned(), node.id, node.name());
    let moving = volume_moves::start_copy(manager, &copy, None).await?;

    let moved = volume_moves::follow(manager, &moving, reporter).await?;
    volume_moves::wait_for_tasks(manager, &moved, &moving, &failing, reporter).await
}

async fn promote_standby(
    manager: &mut Connection,
    name: &str,
    request: &Request,
    reporter: &impl Reporter,
) -> crate::Result<()> {
    let reply = persistently(async || volume_moves::promote(manager, facts::promotion(name, request)).await).await?;
    let moving = VolumeMove::try_from(reply.volume_move.unwrap_or_default())?;

    let moved = volume_moves::follow(manager, &moving, reporter).await?;
    volume_moves::wait_for_tasks(manager, &moved, &moving, &Slots::new(), reporter).await
}

/// Asks the server to leave, and returns whether it has. If not, its removal still ends its access.
async fn leave(server: Option<Connection>, node: &Node, reporter: &impl Reporter) -> bool {
    let Some(mut server) = server else { return false };

    // Only projects need `force`, and the plan has covered them.
    let result = swarm::leave(&mut server, LeaveRequest { force: true, protect_backups: false }).await;
    match &result {
        Ok(_) => reporter.done("Node", &node.name(), "Left the cluster"),
        Err(status) => reporter.warn(&format!("{} could not leave: {}", node.name(), status_message(status))),
    }
    result.is_ok()
}

async fn remove(
    manager: &mut Connection,
    plan: &Plan,
    has_reservation: bool,
    reporter: &impl Reporter,
) -> crate::Result<()> {
    let request = RemoveNodeRequest {
        node: plan.node.id.to_string(),
        force: true,
        accept_data_loss: has_reservation || !plan.losses.is_empty(),
        keep_volumes: false,
    };
    let warnings = persistently(async || swarm::remove_node(manager, request.clone()).await).await?;
    warnings.iter().for_each(|warning| reporter.warn(warning));
    Ok(())
}

fn describe_removal(node: &Node, has_left: bool) -> &'static str {
    match node.state {
        _ if has_left => "Removed",
        NodeState::Down => "Removed. If it returns, keep clients away until it has reached a manager",
        _ => "Removed. To use the server again, run `orca swarm leave --force` on it",
    }
}
