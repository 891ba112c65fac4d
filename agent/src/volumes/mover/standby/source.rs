//! Serves captures of this node's volumes to the standby nodes of their standby copies.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use api::listener::Client;
use model::{NodeId, StandbyAssignment, StandbyId};
use tokio::task::JoinSet;
use volume::exact::{self, Connection};
use volume::shadow_copies::Purpose;

use super::continues;
use super::transfer::{self, Offer, OfferedVolume, Reply};
use crate::volumes::capture::{Capture, Request};
use crate::volumes::mover::source::ASSIGNMENT_TIMEOUT;
use crate::volumes::mover::stream::BlockingStream;
use crate::volumes::mover::{RETRY_INTERVAL, VolumeMover};
use crate::{Error, Result, clock};

/// How often the source writes to the standby node during a capture. That also shows whether it is still wanted.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// How long shadow copies stay after the next capture was due. It covers a reboot of the standby node.
const SHADOW_COPY_GRACE: Duration = Duration::from_secs(900);
/// How long an exiting daemon waits for the managers.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The assignment and the monotonic time of the latest capture for each copy.
#[derive(Default)]
pub(super) struct CaptureLimit(BTreeMap<StandbyId, (StandbyAssignment, Duration)>);

impl CaptureLimit {
    /// Records a capture, or returns how long it has to wait. One that fails counts too, because it may have paused.
    pub(super) fn admit(&mut self, standby: &StandbyAssignment, now: Duration) -> Result<(), Duration> {
        let latest = self.0.get(&standby.id).filter(|(before, _)| continues(before, Some(standby)));
        let due = latest.map_or(now, |(_, at)| at.saturating_add(standby.interval));
        if now < due {
            return Err(due - now);
        }

        self.0.insert(standby.id, (standby.clone(), now));
        Ok(())
    }
}

impl VolumeMover {
    /// Notifies the managers that the daemon exits on purpose, if that could otherwise cause a failover.
    pub(crate) async fn announce_exit(&self) {
        let assigned = self.assigned.borrow().clone();
        if !assigned.standbys.values().any(|(standby, _)| Some(standby.source) == assigned.node) {
            return;
        }

        self.node.description.send_modify(|description| description.is_exiting = true);
        if self.node.barrier.pass(EXIT_TIMEOUT).await.is_none() {
            tracing::warn!("the managers have not confirmed this exit; they may promote standby copies of its volumes");
        }
    }

    /// Serves one capture if `peer` is the standby node of the copy `id`, and otherwise closes the connection.
    pub(in crate::volumes::mover) async fn serve_standby(self: Arc<Self>, client: Client, peer: NodeId, id: StandbyId) {
        // The standby node may have received its assignment first.
        let assigned = self.until(move |now| now.served(id, peer).is_some());
        let _ = tokio::time::timeout(ASSIGNMENT_TIMEOUT, assigned).await;
        let Some(standby) = self.assigned.borrow().served(id, peer).cloned() else { return };

        let before = standby.clone();
        let superseded = self.until(move |now| !continues(&before, now.served(id, peer)));
        let stream = BlockingStream::new(client, self.replace_connection(id.bits(), superseded));
        tokio::task::spawn_blocking(move || {
            let mut connection = Connection::new(stream);
            if let Err(error) = self.answer_standby_node(&standby, &mut connection) {
                connection.send_error(&error.to_string());
            }
        });
    }

    fn answer_standby_node(
        &self,
        standby: &StandbyAssignment,
        connection: &mut Connection<impl Read + Write>,
    ) -> Result<()> {
        let names: Vec<String> = transfer::receive(connection)?;
        if !standby.volumes.keys().eq(&names) {
            // One of the nodes is about to receive a newer assignment.
            return transfer::send(connection, &Reply::NotDue(RETRY_INTERVAL));
        }

        let volumes = &self.node.volumes;
        volumes.verify(&standby.volumes)?;
        self.check_backoff(standby)?;
        if let Err(wait) = self.admit_capture(standby) {
            return transfer::send(connection, &Reply::NotDue(wait));
        }

        let captured = self.capture(standby, connection);
        let capture = self.standbys.backoff.lock().record(standby, captured, clock::now().monotonic)?;

        let mut offer = Offer { pause: capture.pause, omissions: capture.omissions.warning(), ..Offer::default() };
        for (name, directory) in &capture.directories {
            let labels = volumes.get(name).ok_or_else(|| Error::NoSuchVolume(name.clone()))?.spec.labels;
            offer.volumes.insert(name.clone(), OfferedVolume { labels, fingerprint: exact::fingerprint(directory)? });
        }

        // A volume may have been replaced during the capture.
        volumes.verify(&standby.volumes)?;
        transfer::send_capture(connection, offer, &capture.directories, || capture.check())
    }

    fn check_backoff(&self, standby: &StandbyAssignment) -> Result<()> {
        let mut backoff = self.standbys.backoff.lock();
        backoff.retain(|volumes| self.assigned.borrow().standbys.values().any(|(it, _)| it.volumes == *volumes));
        backoff.check(standby, clock::now().monotonic)
    }

    fn admit_capture(&self, standby: &StandbyAssignment) -> Result<(), Duration> {
        let mut limit = self.standbys.captures.lock();
        limit.0.retain(|id, _| self.assigned.borrow().standbys.contains_key(id));
        limit.admit(standby, clock::now().monotonic)
    }

    /// Captures the volumes, unless the connection ends first.
    fn capture(&self, standby: &StandbyAssignment, connection: &mut Connection<impl Read + Write>) -> Result<Capture> {
        let longest_wait = self.standbys.backoff.lock().next_wait(standby);
        let request = Request {
            volumes: standby.volumes.keys().cloned().collect(),
            purpose: Purpose::Standby,
            max_pause: standby.max_pause,
            hooks: Vec::new(),
            live: Default::default(),
            exclusions: BTreeMap::new(),
            unneeded: BTreeMap::new(),
            keep_for: longest_wait.saturating_add(SHADOW_COPY_GRACE),
        };
        let captures = self.node.captures.clone();
        let (sender, receiver) = mpsc::channel();
        // Dropping the set cancels the capture.
        let mut task = JoinSet::new();
        task.spawn(async move {
            let captured = captures.capture(request).await;
            drop(sender.send(captured));
        });

        loop {
            match receiver.recv_timeout(KEEPALIVE_INTERVAL) {
                Ok(captured) => return captured,
                Err(RecvTimeoutError::Timeout) => transfer::send(connection, &Reply::Capturing)?,
                Err(RecvTimeoutError::Disconnected) => return Err(Error::Thread("copying volumes")),
            }
        }
    }
}
