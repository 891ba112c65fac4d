//! The problems of Compose projects, which the swarm's state does not have. The leader asks each node.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api::client::Connection;
use api::daemon::{GetProjectAlertsRequest, ProjectAlerts};
use explain::Snapshot;
use manager::nodes::worker_input::alerts::{LINE_MAX, REPORTED_MAX, bound, validate_report};
use manager::nodes::worker_input::sanitize_line;
use model::{Alert, AlertKind, AlertLog, NodeConditions, NodeId, NodeState};
use tokio::task::JoinSet;
use tonic::Status;

use super::observer::Observer;
use crate::node::ClusterNode;

const TIMEOUT: Duration = Duration::from_secs(15);
const RESPONSE_MAX: usize = 128 << 10;
/// The maximum number of requests in progress, which leaves most tunnels to users.
const REQUESTS_MAX: usize = 64;
/// The age at which a report no longer shows that a problem lasts.
const REPORT_LIFETIME: Duration = Duration::from_secs(30);
/// How many intervals pass between two requests to a node that has no projects.
const IDLE_INTERVALS: u32 = 12;
/// The shortest time between two changes of a node's stored names. Each is a write to the Raft log.
const STORE_PAUSE: Duration = Duration::from_secs(30);

/// Returns the current problems of this node's projects.
pub async fn report_projects(cluster: &ClusterNode) -> Result<ProjectAlerts, Status> {
    let reader = cluster.project_reader().await;
    let reader = reader.ok_or_else(|| Status::failed_precondition("this node is not part of a swarm"))?;
    let (observer, found) = Observer::new(reader).find(NodeConditions::default()).await?;

    let alerts = found.into_iter().filter(|alert| alert.occurs_in_projects()).take(REPORTED_MAX);
    let names = observer.snapshot.services().filter_map(|service| service.spec.owning_stack()).map(str::to_owned);
    let projects = explain::names::list(names.collect());
    Ok(ProjectAlerts { alerts: alerts.map(|alert| bound(alert).into()).collect(), projects })
}

/// The latest reports of the nodes. A slow node delays nothing else.
#[derive(Default)]
pub struct Projects {
    members: BTreeMap<NodeId, Member>,
    requests: JoinSet<(NodeId, Result<ProjectAlerts, Status>)>,
}

#[derive(Default)]
struct Member {
    asked_at: Option<Instant>,
    is_busy: bool,
    has_failed: bool,
    /// `None` while they are unknown.
    alerts: Option<Vec<Alert>>,
    names: String,
    stored_at: Option<Instant>,
}

impl Projects {
    /// Collects the responses that have arrived, and asks the nodes that are due.
    pub fn refresh(&mut self, snapshot: &Snapshot, connection: &Connection, interval: Duration) {
        self.collect(snapshot);
        self.members.retain(|id, _| snapshot.node(*id).is_some());

        let mut due = Vec::new();
        for node in snapshot.nodes().filter(|_| snapshot.is_swarm) {
            let member = self.members.entry(node.id).or_default();
            let age = member.asked_at.map_or(Duration::MAX, |at| at.elapsed());
            let is_ready = node.state == NodeState::Ready;
            member.alerts.take_if(|alerts| !is_ready || (!alerts.is_empty() && age > REPORT_LIFETIME));

            let is_idle = member.names.is_empty() && member.alerts.is_some() && snapshot.leader != Some(node.id);
            let pause = if is_idle { interval * IDLE_INTERVALS } else { interval };
            if is_ready && !member.is_busy && age >= pause {
                due.push((member.asked_at, node.id));
            }
        }

        due.sort_unstable();
        for (_, node) in due.into_iter().take(REQUESTS_MAX.saturating_sub(self.requests.len())) {
            let member = self.members.entry(node).or_default();
            member.asked_at = Some(Instant::now());
            member.is_busy = true;

            let response = ask(connection.clone(), node);
            self.requests.spawn(async move { (node, response.await) });
        }
    }

    /// Copies the reported names of projects to `log`, and drops those of removed nodes.
    pub fn store_names(&mut self, log: &mut AlertLog) {
        for (id, member) in &mut self.members {
            let has_changed = log.projects.get(id).map_or("", String::as_str) != member.names;
            if has_changed && member.alerts.is_some() && member.stored_at.is_none_or(|at| at.elapsed() >= STORE_PAUSE) {
                log.projects.insert(*id, member.names.clone());
                member.stored_at = Some(Instant::now());
            }
        }
        log.projects.retain(|id, names| !names.is_empty() && self.members.contains_key(id));
    }

    /// Adds the reported problems to `found`, and names the projects of lost nodes.
    pub fn add_to(&self, found: &mut Vec<Alert>, log: &AlertLog) {
        for alert in found.iter_mut().filter(|alert| alert.kind == AlertKind::Node) {
            if let Some(names) = alert.node_id().and_then(|id| log.projects.get(&id)) {
                alert.text.insert_str(0, &format!("Compose projects on this node: {names}.\n"));
            }
        }
        found.extend(self.members.values().filter_map(|member| member.alerts.as_ref()).flatten().cloned());
    }

    /// Returns whether `alert` is about a project whose node has no current report.
    pub fn is_unknown(&self, alert: &Alert) -> bool {
        alert.occurs_in_projects() && self.member_of(alert).is_some_and(|member| member.alerts.is_none())
    }

    fn member_of(&self, alert: &Alert) -> Option<&Member> {
        self.members.get(&alert.node_id()?)
    }

    fn collect(&mut self, snapshot: &Snapshot) {
        while let Some(Ok((id, response))) = self.requests.try_join_next() {
            let Some((node, member)) = snapshot.node(id).zip(self.members.get_mut(&id)) else { continue };
            let had_failed = std::mem::replace(&mut member.has_failed, response.is_err());
            member.is_busy = false;
            member.alerts = None;

            match response {
                Ok(report) => {
                    member.alerts = Some(validate_report(node, report.alerts));
                    member.names = sanitize_line(&report.projects, LINE_MAX);
                }
                Err(_) if had_failed => {}
                Err(status) => {
                    let reason = sanitize_line(status.message(), LINE_MAX);
                    tracing::warn!(node = %id, reason, "failed to check a node's projects for alerts; retrying");
                }
            }
        }
    }
}

async fn ask(connection: Connection, node: NodeId) -> Result<ProjectAlerts, Status> {
    let header = node.to_string().parse().map_err(|_| Status::internal("invalid node ID"))?;
    let mut daemon = connection.for_node(header).daemon.max_decoding_message_size(RESPONSE_MAX);

    let response = tokio::time::timeout(TIMEOUT, daemon.get_project_alerts(GetProjectAlertsRequest {})).await;
    Ok(response.map_err(|_| Status::deadline_exceeded("no response"))??.into_inner())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_leader_names_the_projects_of_a_node_that_it_never_reached() {
        let node = NodeId::from_random(1);
        let leader = |member: Member| Projects { members: [(node, member)].into(), ..Projects::default() };
        let mut log = AlertLog::default();
        leader(Member { alerts: Some(Vec::new()), names: "shop".into(), ..Member::default() }).store_names(&mut log);

        let mut next = leader(Member::default());
        let mut found = vec![Alert::new(AlertKind::Node, &format!("@{node}"), String::new(), String::new())];
        next.store_names(&mut log);
        next.add_to(&mut found, &log);
        assert_eq!(found[0].text, "Compose projects on this node: shop.\n");

        Projects::default().store_names(&mut log);
        assert!(log.projects.is_empty());
    }
}
