//! The loop on each manager. The leader reports the cluster's problems, and the others report a missing leader.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::client::{Connection, Transport};
use api::control::ListAlertsRequest;
use explain::Snapshot;
use explain::alerts::{add_failure, failure_of};
use futures::future::join_all;
use http_client::Proxies;
use manager::Manager;
use manager::raft::Leadership;
use manager::raft::store::now;
use manager::state::Command;
use model::access::{Principal, Role};
use model::{Alert, AlertKind, AlertLog, Alerts, NodeConditions};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tower::util::BoxCloneSyncService;

use super::observer::Observer;
use super::outbox::Outbox;
use super::projects::Projects;
use super::tracker::Round;
use crate::node::ClusterNode;
use crate::router::Router;

/// The longest time between two rounds. A container that has crashed counts as failing for twice as long.
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// How long the leader may take to respond to another manager.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long there may be no leader before the delay starts, which allows for an election.
const ELECTION_TIME: Duration = Duration::from_secs(10);
const SAVE_TIMEOUT: Duration = Duration::from_secs(30);
/// The most reports for which one round reads logs.
const FETCHES_MAX: usize = 16;

/// Sends alerts whenever this node runs a manager that has targets, until the result is dropped.
pub fn spawn(cluster: Arc<ClusterNode>, router: &Router, conditions: watch::Receiver<NodeConditions>) -> JoinSet<()> {
    let viewer = Connection::new(router.transport(Principal::new("alerts", Role::Viewer)), true);
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        let mut managers = cluster.manager_services();
        // It outlives a manager, so that the recovery is also sent after `--force-new-cluster`.
        let mut quorum = Outbox::default();

        loop {
            tokio::select! {
                _ = managers.changed() => {}
                Some(()) = serve(&cluster, &viewer, &conditions, &mut quorum) => {}
            }
        }
    });
    tasks
}

/// Waits for the first target, and sends alerts until the last one is removed. Returns `None` if there is no manager.
async fn serve(
    cluster: &ClusterNode,
    viewer: &Connection,
    conditions: &watch::Receiver<NodeConditions>,
    quorum: &mut Outbox,
) -> Option<()> {
    let manager = cluster.manager().await?;
    let mut changes = manager.store().watch();
    while manager.store().snapshot().alerts.targets.is_empty() {
        changes.changed().await.ok()?;
    }

    let services = cluster.manager_services().borrow().clone()?;
    let mut sender = Sender {
        manager,
        connection: Connection::new(Transport::InProcess(BoxCloneSyncService::new(services)), false),
        viewer: viewer.clone(),
        proxies: cluster.proxies(),
        conditions: conditions.clone(),
        outbox: Outbox::default(),
        term: None,
        observer: None,
        projects: Projects::default(),
        saving: JoinSet::new(),
        leaderless: Duration::ZERO,
    };
    sender.run(quorum).await;
    Some(())
}

struct Sender {
    manager: Arc<Manager>,
    connection: Connection,
    /// Reads what goes into an alert.
    viewer: Connection,
    proxies: Proxies,
    conditions: watch::Receiver<NodeConditions>,
    outbox: Outbox,
    /// The last term in which this manager led.
    term: Option<u64>,
    observer: Option<Observer>,
    projects: Projects,
    saving: JoinSet<()>,
    /// For how long this manager has found no leader.
    leaderless: Duration,
}

fn interval(settings: &Alerts) -> Duration {
    (settings.delay / 4).min(INTERVAL_MAX)
}

impl Sender {
    async fn run(&mut self, quorum: &mut Outbox) {
        let mut previous = Instant::now();
        loop {
            let settings = self.manager.store().snapshot().alerts.clone();
            if settings.targets.is_empty() {
                return;
            }

            // A longer gap means that this process was not running, and so has observed nothing.
            let elapsed = previous.elapsed().min(interval(&settings) + LEADER_TIMEOUT);
            previous = Instant::now();
            self.round(Round { settings: &settings, now: now(), elapsed, is_working: false }, quorum).await;

            // A delivery is saved immediately, because a new leader would repeat it.
            tokio::select! {
                () = sleep(interval(&settings)) => {}
                () = self.outbox.finish_one() => {}
                () = quorum.finish_one() => {}
            }
        }
    }

    async fn round(&mut self, round: Round<'_>, quorum: &mut Outbox) {
        let leadership = self.manager.store().leadership().borrow().clone();
        let has_leader = match leadership {
            Leadership::Leader { term } if self.manager.store().raft().is_confirmed() => {
                if let Err(error) = self.lead(round, term).await {
                    tracing::error!(reason = error.message(), "failed to look for problems to alert on; retrying");
                }
                true
            }
            _ => {
                self.observer = None;
                // Any request would do, because only a leader with a quorum responds.
                let request = self.connection.control.list_alerts(ListAlertsRequest {});
                matches!(timeout(LEADER_TIMEOUT, request).await, Ok(Ok(_)))
            }
        };

        self.leaderless = if has_leader { Duration::ZERO } else { self.leaderless + round.elapsed };
        let mut found = Vec::from_iter(quorum.tracker.log.firing().filter(|_| !has_leader).cloned());
        if found.is_empty() && self.leaderless > ELECTION_TIME {
            found.extend(lost_quorum(&self.manager).await);
        }
        quorum.step(round, found, self.manager.store(), &self.proxies);
    }

    async fn lead(&mut self, round: Round<'_>, term: u64) -> Result<(), Status> {
        self.take_over(term);

        let local = *self.conditions.borrow();
        let observer = self.observer.take().unwrap_or_else(|| Observer::new(self.manager.cluster_reader()));
        let (observer, mut found) = observer.find(local).await?;
        add_failure_reports(&self.viewer, &observer.snapshot, &mut found, &self.outbox.tracker.log).await;
        self.projects.refresh(&observer.snapshot, &self.connection, interval(round.settings));
        self.projects.store_names(&mut self.outbox.tracker.log);
        self.projects.add_to(&mut found, &self.outbox.tracker.log);

        let log = &self.outbox.tracker.log;
        let may_persist =
            |it: &&Alert| self.projects.is_unknown(it) || explain::alerts::may_persist(&observer.snapshot, it);
        found.extend(log.firing().filter(may_persist).cloned());
        found.extend(failing_targets(log));
        self.observer = Some(observer);

        let can_write = !local.raft_stalled && !local.disk_failed;
        let round = Round { is_working: can_write && !local.safe_mode, ..round };
        self.outbox.step(round, found, self.manager.store(), &self.proxies);
        if can_write {
            self.save(term);
        }
        Ok(())
    }

    /// Loads the stored log in a new term, unless the one in memory is newer because it could not be saved.
    fn take_over(&mut self, term: u64) {
        let state = self.manager.store().snapshot();
        if self.term.replace(term).is_none_or(|last| last != term && state.alerts.log.term > last) {
            self.outbox = Outbox::resume(state.alerts.log.clone());
            self.projects = Projects::default();
        }
    }

    /// Starts to save the log if it has changed. Deliveries never wait for that, so they also work on a full disk.
    fn save(&mut self, term: u64) {
        while self.saving.try_join_next().is_some() {}

        let store = self.manager.store().clone();
        let log = &mut self.outbox.tracker.log;
        if !self.saving.is_empty() || *log == store.snapshot().alerts.log {
            return;
        }

        log.term = term;
        let command = Command::RecordAlerts(log.clone());
        self.saving.spawn(async move {
            if let Ok(Err(error)) = timeout(SAVE_TIMEOUT, store.propose(vec![command])).await {
                tracing::warn!(%error, "failed to record which alerts were sent; retrying");
            }
        });
    }
}

/// Adds the report on each failed release to its alert in `found`. Only an alert that is not in `log` yet gets log
/// lines, because it is sent once.
async fn add_failure_reports(viewer: &Connection, snapshot: &Snapshot, found: &mut [Alert], log: &AlertLog) {
    let mut fetches = Vec::new();
    for alert in found {
        let Some(mut report) = failure_of(snapshot, alert) else { continue };
        if fetches.len() == FETCHES_MAX || log.firing().any(|firing| firing.key == alert.key) {
            add_failure(alert, report);
            continue;
        }

        fetches.push(async move {
            report.fetch_details(viewer, snapshot).await;
            add_failure(alert, report);
        });
    }
    join_all(fetches).await;
}

fn failing_targets(log: &AlertLog) -> impl Iterator<Item = Alert> {
    log.failures.iter().map(|(name, failure)| {
        let text = format!("Error: {}.\nTo try again, run `orca alert target test {name}`.", failure.error);
        Alert::new(AlertKind::Delivery, name, format!("Deliveries to alert target {name} fail"), text)
    })
}

/// Returns the alert about a missing leader, unless a manager with a lower ID is there to send it.
async fn lost_quorum(manager: &Manager) -> Option<Alert> {
    let missing = manager.missing_managers().await;
    let state = manager.store().snapshot();
    let managers = Vec::from_iter(state.nodes.values().filter(|node| node.manager.is_some()).map(|node| node.id));
    if managers.iter().any(|id| *id < manager.store().node() && !missing.contains_key(id)) {
        return None;
    }

    let advice = if missing.is_empty() {
        "All managers are running. Check their free disk space and their logs.".to_owned()
    } else {
        format!("Start, unlock or reconnect {}.", explain::names::list(missing.into_values().collect()))
    };
    let text = format!(
        "This manager finds no leader. Without one, containers keep running, but no task is replaced and no other \
         alert is sent.\n{advice}\nIf most managers cannot return, see `orca swarm init --force-new-cluster --help`."
    );
    Some(Alert { is_critical: true, ..Alert::new(AlertKind::Quorum, "", "The quorum is lost".into(), text) })
}
