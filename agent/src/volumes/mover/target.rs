//! Copies the volumes of a move from its source.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use model::access::Scope;
use model::{MoveOutcome, MovePhase, MoveReport, NodeId, PortSpec, VolumeMove};
use parking_lot::Mutex;
use registry::Requester;
use tokio::io::{AsyncRead, AsyncWrite};
use volume::Volumes;
use volume::exact::{MAX_PASSES, Omissions, Receiver, Writers};

use super::stream::{BlockingStream, request};
use super::{StepError, VolumeMover};
use crate::offload::blocking;
use crate::paths::Paths;
use crate::{Error, Result, docker_files};

/// The interval between progress reports. Each is an entry in the Raft log.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
const DISK_FULL: &str = "the disk is full on the target: free some space there, or choose another node";

/// The copies of one move's volumes, by name. They remember between steps which files are verified.
pub(super) type Copies = Arc<Mutex<BTreeMap<String, Receiver>>>;

/// Checks that no task would start on a copy of the volume `name` that lacks something.
fn check_complete(name: &str, omissions: &Omissions) -> Result<()> {
    if omissions.is_empty() {
        return Ok(());
    }

    let reason = format!("{omissions}: change or remove that on the source, or choose another node");
    Err(Error::Volume { name: name.to_owned(), reason })
}

/// Returns a reason why tasks could not start on this node, which the managers cannot know. Blocks.
pub(super) fn obstacle(paths: &Paths, bind_sources: &BTreeSet<String>, host_ports: &[PortSpec]) -> Option<String> {
    if let Some(path) = bind_sources.iter().find(|path| !docker_files::bind_source(paths, path).exists()) {
        return Some(format!("the target lacks the bind source {path}"));
    }

    host_ports.iter().find_map(|port| {
        let address = SocketAddr::new(port.host_ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), port.published?);
        let error = net::netd::can_bind(port.protocol, address).err()?;
        Some(format!("the target cannot publish {address}/{} ({error})", port.protocol))
    })
}

pub(super) fn requester(confined_stacks: &BTreeSet<String>) -> Requester {
    if confined_stacks.is_empty() { Requester::Operator } else { Requester::Confined(Scope(confined_stacks.clone())) }
}

impl VolumeMover {
    /// Takes a `Copying` or `Verifying` step.
    pub(super) async fn fetch(&self, step: &VolumeMove, copies: &Copies) -> Result<(), StepError> {
        self.start_from_standby(step, copies).await;

        let prepare = async {
            let checked = step.clone();
            let paths = self.node.containers.paths().clone();
            let check = move || Ok(obstacle(&paths, &checked.bind_sources, &checked.host_ports));
            if let Some(reason) = blocking("checking a move", check).await? {
                return Err(StepError::Permanent(format!("{reason}: correct that, or choose another node")));
            }

            for image in step.images.iter().filter(|_| step.phase == MovePhase::Copying) {
                let fetched = self.node.containers.prefetch_image(image, requester(&step.confined_stacks)).await;
                fetched.map_err(|error| match error {
                    Error::Image(image::Error::NoSuchImage(_)) => {
                        StepError::Permanent(format!("the target lacks the image {image}: pull or load it there"))
                    }
                    Error::Image(error) | Error::Registry(registry::Error::Image(error)) if error.is_disk_full() => {
                        StepError::Permanent(DISK_FULL.into())
                    }
                    error => StepError::Temporary(format!("cannot fetch the image {image}: {error}")),
                })?;
            }
            self.connect_either_way(step).await.map_err(StepError::Temporary)
        };

        let mut stream = tokio::select! {
            stream = prepare => BlockingStream::new(stream?, self.superseded(step)),
            () = self.superseded(step) => return Err(StepError::Temporary("the step is no longer needed".into())),
        };
        let received = stream.received.clone();
        let volumes = self.node.volumes.clone();
        let moving = step.clone();
        let copies = copies.clone();
        let mut work = std::pin::pin!(blocking("copying a volume", move || {
            Ok(receive(&volumes, &moving, &mut copies.lock(), &mut stream).map_err(|error| match error {
                Error::Image(image::Error::Peer(reason)) => StepError::Permanent(reason),
                error if stream.is_broken() => StepError::Temporary(error.to_string()),
                Error::Image(error) if error.is_disk_full() => StepError::Permanent(DISK_FULL.into()),
                Error::Io { source, .. } if source.kind() == std::io::ErrorKind::StorageFull => {
                    StepError::Permanent(DISK_FULL.into())
                }
                error => StepError::Permanent(format!("on the target: {error}")),
            }))
        }));

        loop {
            if let Ok(done) = tokio::time::timeout(PROGRESS_INTERVAL, &mut work).await {
                return done?;
            }
            let outcome = MoveOutcome::Working;
            let bytes = received.load(Ordering::Relaxed);
            self.report(MoveReport { id: step.id, step: step.step, outcome, bytes, error: String::new() });
        }
    }

    pub(super) async fn connect(
        &self,
        source: NodeId,
    ) -> Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<>, String> {
        let address = self.node.networks.assignments().peers.get(&source).and_then(|peer| peer.images);
        let identity = self.managers.borrow().identity.clone();
        let (address, identity) =
            address.zip(identity).ok_or("the source has not reported the address of its cluster port")?;
        let connected = api::remote::connect_for_volumes(address, source, &identity).await;
        connected.map_err(|error| {
            format!("cannot connect to the source at {address}: {error}; check that the port is open to the target")
        })
    }
}

fn receive(
    volumes: &Volumes,
    step: &VolumeMove,
    copies: &mut BTreeMap<String, Receiver>,
    stream: impl Read + Write,
) -> Result<()> {
    let mut connection = request(stream, step.id.bits(), step.step)?;
    let labels = connection.receive_message()?;
    for name in step.volumes.keys() {
        let dir = volumes.incoming_dir(step.id, name)?;
        let copy = copies.entry(name.clone()).or_insert_with(|| Receiver::new(dir));
        let writers = if step.phase == MovePhase::Verifying { Writers::Stopped } else { Writers::Running };
        let mut previous = None;
        for number in 1..=MAX_PASSES {
            connection.send_message(name.as_bytes())?;
            let pass = copy.receive(&mut connection)?;
            if pass.is_last(previous.replace(pass), writers) {
                break;
            } else if number == MAX_PASSES && step.phase == MovePhase::Verifying {
                let reason =
                    "its copy keeps differing; a process on the source's host writes to it, or a disk is faulty";
                return Err(Error::Volume { name: name.clone(), reason: reason.into() });
            }
        }

        if step.phase == MovePhase::Verifying {
            check_complete(name, copy.omissions())?;
        }
        copy.flush()?;
    }

    if step.phase == MovePhase::Verifying {
        volumes.mark_verified(step, &labels)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_copy_fails_the_move() {
        let mut omissions = Omissions::default();
        check_complete("data", &omissions).unwrap();

        omissions.add(b"big", "a file that is too large");
        let error = check_complete("data", &omissions).unwrap_err().to_string();
        assert!(error.starts_with("volume data: the copy lacks a file that is too large at \"big\""), "{error}");
    }
}
