//! Performs the deliveries that a [`Tracker`] decides on, each in its own task.

use api::client::NOT_A_MANAGER;
use api::types::NamedAlertTarget;
use http_client::Proxies;
use manager::nodes::worker_input::alerts::bound;
use manager::raft::store::{Store, now};
use model::{Alert, AlertKind, AlertLog, AlertRecord, AlertTarget, Timestamp};
use tokio::task::JoinSet;
use tonic::Status;

use super::backlog::{Refusals, summarize};
use super::message::Message;
use super::tracker::{Delivery, Round, Tracker};
use super::transport;
use crate::node::ClusterNode;

/// A tracker and its deliveries in progress.
#[derive(Default)]
pub struct Outbox {
    pub tracker: Tracker,
    sending: JoinSet<(Delivery, Result<Refusals, String>)>,
}

impl Outbox {
    /// Continues the log of another leader.
    pub fn resume(log: AlertLog) -> Self {
        Self { tracker: Tracker::resume(log), sending: JoinSet::new() }
    }

    /// Passes the current problems to the tracker, and starts the deliveries that are due.
    pub fn step(&mut self, round: Round<'_>, found: Vec<Alert>, store: &Store, proxies: &Proxies) {
        for delivery in self.tracker.step(round, found.into_iter().map(bound).collect()) {
            let Some(target) = round.settings.targets.get(&delivery.target).cloned() else { continue };
            let message = message(store, delivery.records.clone());
            let proxies = proxies.clone();
            self.sending.spawn(async move {
                let result = transport::send(&target, delivery.recipient.as_deref(), &message, proxies).await;
                (delivery, result)
            });
        }
    }

    /// Waits until a delivery ends, and records its result. It is safe to cancel.
    pub async fn finish_one(&mut self) {
        let Some(Ok((delivery, result))) = self.sending.join_next().await else { return std::future::pending().await };
        let error = result.as_ref().map_or_else(String::clone, summarize);
        if !error.is_empty() {
            tracing::warn!(alert_target = %delivery.target, %error, "failed to reach an alert target; retrying");
        }
        self.tracker.finish(delivery, result, now());
    }
}

/// Sends a test message to the target in `request`, or else to the stored one that it names.
pub async fn send_test(cluster: &ClusterNode, request: NamedAlertTarget) -> Result<(), Status> {
    let NamedAlertTarget { name, target } = request;
    let manager = cluster.manager().await.ok_or_else(|| Status::failed_precondition(NOT_A_MANAGER))?;
    let stored = manager.store().snapshot().alerts.targets.get(&name).cloned();
    let target = target.map(AlertTarget::try_from).transpose()?.or(stored);
    let target = target.ok_or_else(|| Status::not_found(format!("no such alert target: {name}")))?;
    let checked = target.validate().and(target.check_port());
    checked.map_err(|reason| Status::invalid_argument(format!("alert target {name}: {reason}")))?;

    let title = format!("Test of alert target {name}");
    let record = AlertRecord {
        alert: bound(Alert::new(AlertKind::Delivery, "(test)", title, "The target works. No action is needed.".into())),
        since: now(),
        resolved_at: Timestamp::NEVER,
        is_flapping: false,
        notified: Default::default(),
        pending: Default::default(),
    };
    let message = message(manager.store(), vec![record]);
    drop(manager);

    let problem = match transport::send(&target, None, &message, cluster.proxies()).await {
        Ok(refusals) if refusals.is_empty() => return Ok(()),
        Ok(refusals) => format!("{}; the other recipients got it", summarize(&refusals)),
        Err(error) => format!("{error}; check the URL, the type and the credentials"),
    };
    let origin = target.origin();
    Err(Status::failed_precondition(format!("node {} failed to send a test to {origin}: {problem}", message.sender)))
}

fn message(store: &Store, records: Vec<AlertRecord>) -> Message {
    let sender = store.snapshot().nodes.get(&store.node()).map(model::Node::name).unwrap_or_default();
    Message { cluster: store.cluster().to_string(), sender, now: now(), records }
}
