//! Serves the volumes of a move to its target.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::listener::Client;
use model::{MoveId, MovePhase, NodeId, StandbyId, VolumeMove};
use tokio::io::AsyncReadExt;
use tonic::transport::server::Connected;
use volume::exact::{self, Connection, Writers};
use volume::is_moved_with_volume;

use super::offers::Stream;
use super::stream::{BlockingStream, STANDBY_STEP};
use super::{Assigned, VolumeMover};
use crate::offload::block_on;
use crate::{Error, Result};

/// How long a connection waits for the managers to assign the step that the target asks for.
pub(super) const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the final copy waits for a container that the managers consider gone, such as that of an orphaned task.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the client's node, and the ID and the step that it asks for.
async fn read_request(client: &mut Client) -> Option<(NodeId, u128, u32)> {
    let peer = api::identity::peer(client.connect_info().certificate.as_ref()?)?.node;
    Some((peer, client.read_u128().await.ok()?, client.read_u32().await.ok()?))
}

impl VolumeMover {
    /// Serves a connection to the cluster port. It is closed unless the managers have made the client the other node
    /// of a move, or a standby node for its volumes.
    pub async fn serve(self: Arc<Self>, mut client: Client) {
        let Ok(Some((peer, id, step))) = tokio::time::timeout(ASSIGNMENT_TIMEOUT, read_request(&mut client)).await
        else {
            return;
        };
        if step == STANDBY_STEP {
            return self.serve_standby(client, peer, StandbyId::from_random(id)).await;
        }

        let authorize = self.authorize(peer, MoveId::from_random(id), step);
        let Ok(Some(step)) = tokio::time::timeout(ASSIGNMENT_TIMEOUT, authorize).await else { return };
        if step.target == peer {
            self.serve_step(client, step);
        } else if api::remote::detect_silence(&client).is_ok() {
            self.offers.add(&step, client);
        }
    }

    /// Sends the volumes of `step` to its target, on another thread.
    pub(super) fn serve_step(self: &Arc<Self>, stream: impl Stream + 'static, step: VolumeMove) {
        let cancelled = self.replace_connection(step.id.bits(), self.superseded(&step));
        let mover = self.clone();
        tokio::task::spawn_blocking(move || {
            let mut connection = Connection::new(BlockingStream::new(stream, cancelled));
            // The target ends the exchange by closing the connection, which is also an error here.
            let Err(error) = mover.send_volumes(&step, &mut connection);
            connection.send_error(&error.to_string());
        });
    }

    /// Ends the previous connection for `id`. The result completes with the next connection, or with `superseded`.
    pub(super) fn replace_connection<F: Future<Output = ()> + Send>(
        &self,
        id: u128,
        superseded: F,
    ) -> impl Future<Output = ()> + Send + use<F> {
        let mut number = 0;
        self.connections.send_modify(|latest| number = *latest.entry(id).and_modify(|it| *it += 1).or_default());

        let mut connections = self.connections.subscribe();
        async move {
            tokio::select! {
                () = superseded => {}
                _ = connections.wait_for(|latest| latest.get(&id) != Some(&number)) => {}
            }
        }
    }

    async fn authorize(&self, peer: NodeId, id: MoveId, step: u32) -> Option<VolumeMove> {
        let allows = |assigned: &Assigned| {
            let current = assigned.get(id).filter(|it| it.is_transferring() && it.step == step);
            let ends = assigned.node.map(|own| [(own, peer), (peer, own)]);
            current.zip(ends).is_some_and(|(it, ends)| ends.contains(&(it.source, it.target)))
        };
        self.assigned.subscribe().wait_for(allows).await.ok()?.get(id).cloned()
    }

    fn send_volumes(
        &self,
        step: &VolumeMove,
        connection: &mut Connection<impl Read + Write>,
    ) -> Result<std::convert::Infallible> {
        let volumes = &self.node.volumes;
        let writers = if step.phase == MovePhase::Verifying { Writers::Stopped } else { Writers::Running };
        volumes.verify(&step.volumes)?;
        let mut labels = BTreeMap::new();
        for name in step.volumes.keys() {
            if volumes.fenced_by(name).is_none() {
                volumes.local_data(name)?;
            }
            self.node.containers.check_movable(name)?;
            if writers == Writers::Stopped {
                self.fence(step, name)?;
            }
            labels.insert(name, volumes.get(name).ok_or_else(|| Error::NoSuchVolume(name.clone()))?.spec.labels);
        }

        connection.send_message(serde_json::json!(labels).to_string().as_bytes())?;
        loop {
            let requested = connection.receive_message()?;
            let name = step.volumes.keys().find(|name| name.as_bytes() == requested);
            let name = name.ok_or_else(|| Error::NoSuchVolume("the move does not include it".into()))?;
            exact::send(connection, &volumes.home(name), is_moved_with_volume, writers)?;
        }
    }

    /// Waits until no container runs with a volume, and keeps all containers from mounting it.
    fn fence(&self, step: &VolumeMove, name: &str) -> Result<()> {
        let start = Instant::now();
        let is_current = || self.assigned.borrow().get(step.id) == Some(step);
        loop {
            match block_on(self.node.containers.lock_unmounted_volume(name)) {
                Ok(_locked) => return Ok(self.node.volumes.fence(name, step.id, is_current)?),
                Err(error) if start.elapsed() > STOP_TIMEOUT || !is_current() => return Err(error),
                Err(_) => std::thread::sleep(Duration::from_millis(50)),
            }
        }
    }
}
