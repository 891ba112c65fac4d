//! Decides how to retire a node, from what was observed. Pure.
//!
//! Nothing is remembered between two runs, so a run continues wherever the previous one stopped.

use std::collections::BTreeSet;
use std::fmt;

use model::{Availability, Node, NodeId, NodeRole, NodeState, Service, ServiceId};

use super::facts::{Facts, Transfer, Volume};

/// One change of a retirement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Makes another node a voting manager.
    Promote(Box<Node>),
    /// Waits until a remaining manager has the images that were built or loaded on the node.
    CopyImages,
    /// Moves a volume, together with the others of its tasks.
    MoveVolume(String),
    /// Replaces a volume of a lost node with its standby copy.
    PromoteStandby(String),
    Drain,
    Demote,
    /// Makes the server standalone, through its own connection.
    Leave,
    Remove,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Promote(node) => write!(f, "Promote {} to a manager, which holds all secrets", node.name()),
            Self::CopyImages => f.write_str("Wait until another manager has its images"),
            Self::MoveVolume(name) => write!(f, "Move volume {name}, and restart the tasks that use it"),
            Self::PromoteStandby(name) => write!(f, "Replace volume {name} with its standby copy"),
            Self::Drain => f.write_str("Move its tasks to other nodes"),
            Self::Demote => f.write_str("Demote the retiring node"),
            Self::Leave => f.write_str("Make it leave the cluster"),
            Self::Remove => f.write_str("Remove it from the node list"),
        }
    }
}

/// Something that stands in the way of a retirement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle {
    /// The object, such as `Volume data`.
    pub subject: String,
    pub problem: String,
    pub way_out: String,
}

impl Obstacle {
    fn new(subject: impl Into<String>, problem: impl Into<String>, way_out: impl Into<String>) -> Self {
        Self { subject: subject.into(), problem: problem.into(), way_out: way_out.into() }
    }
}

/// What remains to be done to retire a node.
#[derive(Debug, Clone)]
pub struct Plan {
    pub node: Node,
    pub steps: Vec<Step>,
    /// The data that the cluster would continue without. An operator may accept that.
    pub losses: Vec<Obstacle>,
    /// The obstacles that no flag overrides.
    pub blockers: Vec<Obstacle>,
    /// The manager through which the client reaches the cluster once the node is demoted.
    pub contact: Option<NodeId>,
    /// The services that lose data, and may not start elsewhere until the node is removed.
    pub(super) abandoned: BTreeSet<ServiceId>,
}

/// Plans the retirement of the node in `facts`.
pub fn plan(facts: &Facts) -> Plan {
    let mut plan = Plan {
        node: facts.node.clone(),
        steps: Vec::new(),
        losses: Vec::new(),
        blockers: Vec::new(),
        contact: None,
        abandoned: BTreeSet::new(),
    };
    if facts.others.is_empty() {
        let way_out = "Add a server with `orca node add USER@HOST`. To give up the cluster, run `orca swarm leave --force` on this one";
        plan.block_node("it is the last node", way_out);
        return plan;
    }

    let successor = successor(facts);
    plan.keep_managers(facts, successor);

    // The managers have judged the moves and the drain without the promotion, which comes first.
    let promoted = successor.map(|node| {
        let mut promoted = node.clone();
        promoted.spec.role = NodeRole::Manager;
        promoted
    });
    for volume in &facts.volumes {
        plan.place_volume(facts, volume, promoted.as_ref());
    }
    for service in &facts.services {
        plan.place_service(facts, service, promoted.as_ref());
    }
    plan.note_local_objects(facts);

    let is_up = facts.node.state != NodeState::Down;
    plan.steps.extend(is_up.then_some(Step::Drain));
    plan.steps.extend(is_manager(&facts.node).then_some(Step::Demote));
    plan.steps.extend((is_up && facts.addressed.contains(&facts.node.id)).then_some(Step::Leave));
    plan.steps.push(Step::Remove);
    plan
}

fn is_manager(node: &Node) -> bool {
    node.spec.role == NodeRole::Manager || node.manager.is_some()
}

fn remaining_managers(facts: &Facts) -> impl Iterator<Item = &Node> {
    facts.others.iter().filter(|node| node.spec.role == NodeRole::Manager)
}

/// Returns the node that takes the place of a manager: one whose promotion is under way, or else a worker if the
/// number of managers would be even.
fn successor(facts: &Facts) -> Option<&Node> {
    if facts.node.spec.role != NodeRole::Manager {
        return None;
    }

    let joining = remaining_managers(facts).find(|node| node.state == NodeState::Ready && node.manager.is_none());
    if joining.is_some() || !remaining_managers(facts).count().is_multiple_of(2) {
        return joining;
    }

    let workers = facts.others.iter().filter(|node| node.state == NodeState::Ready && !is_manager(node));
    let candidates = workers.filter(|node| node.spec.availability != Availability::Drain);
    candidates.min_by_key(|node| (!facts.addressed.contains(&node.id), node.name()))
}

fn can_run(service: &Service, node: &Node) -> bool {
    node.state == NodeState::Ready && node.spec.availability == Availability::Active && service.may_run_on(node)
}

/// Returns whether `service` can leave the node only once the successor is `promoted`.
fn awaits_promotion(facts: &Facts, service: &Service, promoted: Option<&Node>) -> bool {
    promoted.is_some_and(|promoted| {
        let mut before = facts.others.iter().filter(|node| node.id == promoted.id);
        can_run(service, promoted) && !before.any(|node| can_run(service, node))
    })
}

impl Plan {
    fn block_node(&mut self, problem: impl Into<String>, way_out: impl Into<String>) {
        self.blockers.push(Obstacle::new(format!("Node {}", self.node.name()), problem, way_out));
    }

    /// Keeps a quorum, and a manager that the client can reach.
    fn keep_managers(&mut self, facts: &Facts, successor: Option<&Node>) {
        self.steps.extend(successor.map(|node| Step::Promote(Box::new(node.clone()))));

        let others = remaining_managers(facts).filter(|node| successor.is_none_or(|it| it.id != node.id));
        let (mut voting, silent): (Vec<&Node>, Vec<&Node>) = others.partition(|node| facts.voters.contains(&node.id));
        voting.extend(successor);

        let known = voting.iter().map(|node| node.id).find(|id| facts.addressed.contains(id));
        self.contact = if facts.connected == facts.node.id { known } else { Some(facts.connected) };
        if !is_manager(&facts.node) {
            return;
        }

        if voting.is_empty() && silent.is_empty() {
            let way_out = "Make a worker ready and active, or add a server with `orca node add USER@HOST`";
            self.block_node("it is the last manager, and no worker can take its place", way_out);
        } else if voting.len() <= silent.len() {
            let names = Vec::from_iter(silent.iter().map(|node| node.name())).join(", ");
            self.block_node("the other managers would have no quorum", format!("First bring back or retire {names}"));
        } else if self.contact.is_none() {
            let names = Vec::from_iter(voting.iter().map(|node| node.name())).join(" or ");
            let way_out = format!("Add --address ssh://USER@HOST for {names}");
            self.block_node("it is the only manager whose address this client knows", way_out);
        }

        if facts.node.state != NodeState::Down && !facts.images.is_empty() {
            self.steps.push(Step::CopyImages);
        }
    }

    fn place_volume(&mut self, facts: &Facts, volume: &Volume, promoted: Option<&Node>) {
        let Volume { name, users, transfer } = volume;
        let node = facts.node.name();
        let subject = format!("Volume {name}");
        let services = facts.services.iter().filter(|service| users.contains(&service.spec.name));

        let (problem, way_out) = match transfer {
            Transfer::Possible => return self.steps.push(Step::MoveVolume(name.clone())),
            Transfer::Refused(_) if services.clone().any(|it| awaits_promotion(facts, it, promoted)) => {
                return self.steps.push(Step::MoveVolume(name.clone()));
            }
            Transfer::FromStandby { loss, is_unfenced } => {
                self.steps.push(Step::PromoteStandby(name.clone()));
                if *is_unfenced {
                    let problem = format!("a task may still be writing to it on {node}");
                    self.blockers.push(Obstacle::new(
                        &subject,
                        problem,
                        "Switch the server off, and add --node-is-off",
                    ));
                }
                return self.losses.extend(loss.iter().map(|it| Obstacle::new(&subject, it, "Bring the server back")));
            }
            Transfer::Unreachable => (
                format!("its data is on {node}, which is down"),
                "Bring the server back, or restore a backup of the volume on another node".to_owned(),
            ),
            Transfer::Refused(reason) if users.is_empty() => {
                (reason.clone(), format!("No service uses it: run `orca volume rm {name}` on {node}"))
            }
            Transfer::Refused(reason) => (reason.clone(), "Resolve that first".to_owned()),
            Transfer::OfGlobalService => (
                "a global service has its own copy on each node".to_owned(),
                format!("If you need this one, run `orca volume export --node {node} {name}`"),
            ),
        };

        self.abandoned.extend(services.map(|service| service.id));
        self.losses.push(Obstacle::new(subject, problem, way_out));
    }

    fn place_service(&mut self, facts: &Facts, service: &Service, promoted: Option<&Node>) {
        let node = facts.node.name();
        let subject = format!("Service {}", service.spec.name);
        if facts.last_run_here.contains(&service.id) {
            let paths = Vec::from_iter(service.spec.exclusive_storage().filter(|it| it.contains('/'))).join(", ");
            let storage = [
                service.has_anonymous_volume().then(|| "an anonymous volume or an image's VOLUME".to_owned()),
                (!paths.is_empty()).then_some(paths),
            ];

            let storage = Vec::from_iter(storage.into_iter().flatten()).join(" and ");
            if !storage.is_empty() {
                let way_out = "Keep them in a named volume, or mount a tmpfs if they need not last";
                self.losses.push(Obstacle::new(&subject, format!("it keeps files in {storage} on {node}"), way_out));
                self.abandoned.insert(service.id);
            }
        }

        // The services of a lost node already wait for another one.
        let is_up = facts.node.state != NodeState::Down;
        if !is_up || service.spec.mode.is_global() || awaits_promotion(facts, service, promoted) {
            return;
        }

        let may_run_elsewhere = facts.others.iter().any(|other| can_run(service, other));
        let has_volume = facts.volumes.iter().any(|volume| volume.users.contains(&service.spec.name));
        if service.may_run_on(&facts.node) && !may_run_elsewhere {
            let constraints = Vec::from_iter(service.spec.placement.constraints.iter().map(ToString::to_string));
            let problem = match constraints.as_slice() {
                [] => "no other active node can run it".to_owned(),
                all => format!("no other active node can run it with {}", all.join(" and ")),
            };
            self.blockers.push(Obstacle::new(subject, problem, "Change its placement, or add a node that suits it"));
        } else if let Some(reason) = facts.unplaced.get(&service.spec.name)
            && !has_volume
            && !self.abandoned.contains(&service.id)
        {
            let way_out = "Add a server with `orca node add USER@HOST`, or scale the service down";
            self.blockers.push(Obstacle::new(subject, format!("a task would stay pending: {reason}"), way_out));
        }
    }

    /// Notes what belongs to the server instead of the cluster, and the copies that stand in for another lost node.
    fn note_local_objects(&mut self, facts: &Facts) {
        let node = facts.node.name();
        for name in &facts.projects {
            let way_out = format!("Deploy it as a stack, or run `orca down -p {name}` on {node}");
            self.losses.push(Obstacle::new(format!("Project {name}"), format!("it runs only on {node}"), way_out));
        }

        for name in &facts.containers {
            let way_out = format!("Run `orca rm --force {name}` on {node}");
            self.losses.push(Obstacle::new(format!("Container {name}"), "it belongs to no service", way_out));
        }

        for name in &facts.last_standbys {
            let problem = format!("its node is lost, and {node} has its standby copy");
            let way_out = format!("Run `orca volume promote {name}`");
            self.losses.push(Obstacle::new(format!("Standby of {name}"), problem, way_out));
        }
    }
}

#[cfg(test)]
mod tests {
    use model::{Meta, NodeDescription, RaftMember};

    use super::*;

    fn node(number: u128, role: NodeRole) -> Node {
        let description = NodeDescription { hostname: format!("host{number}"), ..NodeDescription::default() };
        let mut node = Node::new(NodeId::from_random(number), Meta::default(), description, NodeState::Ready);
        node.spec.role = role;
        node.manager = (role == NodeRole::Manager).then(|| RaftMember { raft: 1, address: String::new() });
        node
    }

    /// Returns a cluster whose first manager retires, and is the one that the client is connected to.
    fn cluster(managers: u128, workers: u128) -> Facts {
        let role = |number| if number <= managers { NodeRole::Manager } else { NodeRole::Worker };
        Facts {
            others: (2..=managers + workers).map(|number| node(number, role(number))).collect(),
            voters: (1..=managers).map(NodeId::from_random).collect(),
            addressed: (1..=managers + workers).map(NodeId::from_random).collect(),
            ..Facts::new(node(1, NodeRole::Manager), NodeId::from_random(1))
        }
    }

    fn promotes(facts: &Facts) -> bool {
        matches!(plan(facts).steps[0], Step::Promote(_))
    }

    fn blocker(facts: &Facts) -> String {
        plan(facts).blockers[0].problem.clone()
    }

    #[test]
    fn worker_is_promoted_only_to_keep_the_managers_odd() {
        assert_eq!([1, 2, 3, 4, 5].map(|managers| promotes(&cluster(managers, 2))), [true, false, true, false, true]);
        assert!(!promotes(&cluster(3, 0)));
    }

    #[test]
    fn each_interruption_leaves_the_remaining_steps() {
        let mut facts = cluster(1, 2);
        facts.others[0].spec.role = NodeRole::Manager;
        assert_eq!(plan(&facts).steps[0], Step::Promote(Box::new(facts.others[0].clone())));

        facts.others[0] = node(2, NodeRole::Manager);
        facts.voters.insert(facts.others[0].id);
        assert_eq!(plan(&facts).steps, [Step::Drain, Step::Demote, Step::Leave, Step::Remove]);
        assert_eq!(plan(&facts).contact, Some(facts.others[0].id));

        facts.node = node(1, NodeRole::Worker);
        assert_eq!(plan(&facts).steps, [Step::Drain, Step::Leave, Step::Remove]);

        facts.node.state = NodeState::Down;
        assert_eq!(plan(&facts).steps, [Step::Remove]);
    }

    #[test]
    fn cluster_keeps_a_quorum_that_the_client_reaches() {
        assert!(blocker(&cluster(1, 0)).contains("last node"));

        let mut facts = cluster(1, 1);
        facts.others[0].state = NodeState::Down;
        assert!(blocker(&facts).contains("last manager"));

        let mut facts = cluster(3, 0);
        facts.voters.remove(&NodeId::from_random(3));
        assert!(blocker(&facts).contains("no quorum"));

        let facts = Facts { addressed: BTreeSet::new(), ..cluster(3, 0) };
        assert!(blocker(&facts).contains("address"));
    }

    #[test]
    fn standby_of_a_lost_node_is_a_loss_and_needs_a_stopped_writer() {
        let transfer = Transfer::FromStandby { loss: Some("the last writes will be lost".into()), is_unfenced: true };
        let volumes = vec![Volume { name: "data".into(), users: BTreeSet::new(), transfer }];
        let plan = plan(&Facts { volumes, ..cluster(2, 0) });

        assert_eq!(plan.steps[0], Step::PromoteStandby("data".into()));
        assert_eq!(plan.losses.len(), 1);
        assert!(plan.blockers[0].way_out.contains("--node-is-off"));
    }
}
