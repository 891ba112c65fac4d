//! RPC handlers for snapshots, exports and imports of volumes.
//!
//! Each operation runs on one blocking thread from start to end. A client that disconnects therefore cannot release the
//! volume's lock, or unpause its containers, while files are still being copied or renamed.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::MetadataExt;

use api::node as wire;
use image_io::tree::size::dir_size;
use model::VolumeSpec;
use model::event::EventType;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};
use volume::{BEFORE_RESTORE, Snapshot, Staging, VolumeRecord, exact};

use super::{NodeService, ResponseStream, blocking, upload};
use crate::containers::ExclusiveVolume;
use crate::node::Node;
use crate::offload::block_on;
use crate::volumes::capture;
use crate::{Error, Result};

async fn run<T: Send + 'static>(
    service: &NodeService,
    work: impl FnOnce(&Node) -> Result<T> + Send + 'static,
) -> Result<T, Status> {
    let node = service.node().clone();
    Ok(blocking("copying a volume", move || work(&node)).await?)
}

fn describe(volume: &str, Snapshot { name, created_at, data }: Snapshot) -> wire::VolumeSnapshot {
    wire::VolumeSnapshot { volume: volume.into(), name, created_at: created_at.0, size: dir_size(&data), warning: None }
}

pub async fn create_volume_snapshot(
    service: &NodeService,
    request: wire::VolumeSnapshotRequest,
) -> Result<wire::VolumeSnapshot, Status> {
    let wire::VolumeSnapshotRequest { volume, name } = request;
    run(service, move |node| {
        let locked = block_on(node.containers.lock_volume(&volume));
        let name = if name.is_empty() { node.volumes.generate_snapshot_name(&volume, "") } else { name };
        match node.volumes.snapshot(&volume, &name) {
            Err(volume::Error::NoSuchSnapshot { .. }) => {}
            Err(error) => return Err(error.into()),
            Ok(_) => {
                let reason = format!("a snapshot named {name} already exists; remove it or choose another name");
                return Err(Error::Volume { name: volume, reason });
            }
        }

        let copy = capture::stage(&node.containers, &node.volumes, &volume, &locked)?;
        let snapshot = node.volumes.add_snapshot(&volume, &name, &copy)?;
        drop(locked);
        node.events.record(EventType::Volume, "snapshot", &volume, &[("snapshot", name)]);
        Ok(wire::VolumeSnapshot { warning: copy.omissions.warning(), ..describe(&volume, snapshot) })
    })
    .await
}

pub async fn list_volume_snapshots(
    service: &NodeService,
    request: wire::ListVolumeSnapshotsRequest,
) -> Result<wire::ListVolumeSnapshotsResponse, Status> {
    let visible = service.visible();
    run(service, move |node| {
        let is_visible = |volume: &VolumeRecord| visible.has_volume(volume);
        let volumes = match request.volume {
            Some(name) => vec![node.volumes.get(&name).filter(is_visible).ok_or(Error::NoSuchVolume(name))?],
            None => node.volumes.list().into_iter().filter(is_visible).collect(),
        };
        let of_volume = |volume: VolumeRecord| {
            node.volumes.snapshots(&volume.name).into_iter().map(move |it| describe(&volume.name, it))
        };
        Ok(wire::ListVolumeSnapshotsResponse { snapshots: volumes.into_iter().flat_map(of_volume).collect() })
    })
    .await
}

pub async fn restore_volume_snapshot(
    service: &NodeService,
    request: wire::VolumeSnapshotRequest,
) -> Result<wire::ReplaceVolumeResponse, Status> {
    let wire::VolumeSnapshotRequest { volume, name } = request;
    run(service, move |node| {
        // Report a wrong name before asking the user to stop anything.
        let snapshot = node.volumes.snapshot(&volume, &name)?;
        let locked = block_on(node.containers.lock_unmounted_volume(&volume))?;
        if let Some(paths) = snapshot.paths()? {
            let previous = node.volumes.keep_paths(&volume, &paths)?;
            node.volumes.replace_paths(&volume, &snapshot.data, &previous)?;
            drop(locked);

            node.events.record(EventType::Volume, "restore", &volume, &[("snapshot", name)]);
            announce_replacement(node, &volume)?;
            return Ok(wire::ReplaceVolumeResponse { previous: Some(previous.name), warnings: Vec::new() });
        }

        let previous = node.volumes.replace(&volume, &node.volumes.stage_copy(&snapshot.data)?, BEFORE_RESTORE)?;
        node.events.record(EventType::Volume, "restore", &volume, &[("snapshot", name)]);
        finish_replacement(node, &volume, locked, previous)
    })
    .await
}

/// Makes restored files the volume's data, and waits until the managers know. Otherwise the operator's next command
/// could start a task without them.
fn finish_replacement(
    node: &Node,
    volume: &str,
    locked: ExclusiveVolume,
    previous: Option<String>,
) -> Result<wire::ReplaceVolumeResponse> {
    node.volumes.accept_restored(volume)?;
    drop(locked);

    announce_replacement(node, volume)?;
    Ok(wire::ReplaceVolumeResponse { previous, warnings: Vec::from_iter(node.volumes.unused_copy_warning(volume)) })
}

/// Blocks the thread until the managers know about the restored `volume`.
pub(super) fn announce_replacement(node: &Node, volume: &str) -> Result<()> {
    node.containers.on_volumes_changed();

    if let Some(problem) = block_on(node.barrier.announce_volumes()) {
        return Err(Error::Volume { name: volume.into(), reason: format!("the files are restored, but {problem}") });
    }
    Ok(())
}

pub async fn remove_volume_snapshot(
    service: &NodeService,
    request: wire::VolumeSnapshotRequest,
) -> Result<wire::RemoveVolumeResponse, Status> {
    run(service, move |node| {
        let locked = block_on(node.containers.lock_volume(&request.volume));
        let _files = node.volumes.remove_snapshot(&request.volume, &request.name)?;
        drop(locked);
        Ok(wire::RemoveVolumeResponse::default())
    })
    .await
}

pub async fn export_volume(
    service: &NodeService,
    request: wire::ExportVolumeRequest,
) -> Result<ResponseStream<wire::VolumeChunk>, Status> {
    let node = service.node().clone();
    let (sender, receiver) = mpsc::channel(4);
    tokio::task::spawn_blocking(move || {
        let writer = api::chunks::writer(sender.clone(), |data| Ok(wire::VolumeChunk { data, warning: None }));
        if let Some(last) = export(&node, request, writer).transpose() {
            let last = last.map(|warning| wire::VolumeChunk { warning: Some(warning), ..Default::default() });
            // The client may have disconnected.
            let _ = sender.blocking_send(last.map_err(Status::from));
        }
    });
    Ok(receiver.into())
}

/// Writes the archive. Neither the lock nor a pause lasts while the client reads, because it may be slow.
/// Returns a warning if the archive lacks something.
fn export(node: &Node, request: wire::ExportVolumeRequest, out: impl Write) -> Result<Option<String>> {
    let wire::ExportVolumeRequest { volume, snapshot, no_pause } = request;
    let failed = |reason: &str| Error::Volume { name: volume.clone(), reason: reason.into() };
    let locked = block_on(node.containers.lock_volume(&volume));
    let must_not_change = snapshot.is_none() && !no_pause;
    let stage = || capture::stage(&node.containers, &node.volumes, &volume, &locked);
    let copy = match (must_not_change && !locked.running.is_empty()).then(stage) {
        Some(Err(Error::Image(error))) if error.is_disk_full() => {
            return Err(failed("the disk has no space for a temporary copy; stop its containers, or use --no-pause"));
        }
        copy => copy.transpose()?,
    };

    let data = match (&copy, snapshot) {
        (Some(copy), _) => copy.data(),
        (None, Some(name)) => node.volumes.snapshot(&volume, &name)?.data,
        (None, None) => node.volumes.local_data(&volume)?,
    };

    // While the directory is open, no other can get its inode number.
    let opened = std::fs::File::open(&data).map_err(Error::io("open", &data))?;
    let starts = locked.release();
    let mut omissions = exact::export(&data, out, || {
        if data.metadata().ok().map(|it| it.ino()) != opened.metadata().ok().map(|it| it.ino()) {
            Err(failed("the files were removed or replaced during the export"))
        } else if must_not_change && copy.is_none() && starts.has_any() {
            Err(failed("a container started during the export; run the command again"))
        } else {
            Ok(())
        }
    })?;

    if let Some(copy) = &copy {
        omissions.merge(&copy.omissions);
    }
    Ok(omissions.warning())
}

pub async fn import_volume(
    service: &NodeService,
    mut stream: Streaming<wire::ImportVolumeRequest>,
) -> Result<wire::ReplaceVolumeResponse, Status> {
    use wire::import_volume_request::Part;
    let Some(Part::Volume(name)) = stream.message().await?.and_then(|message| message.part) else {
        return Err(Status::invalid_argument("invalid upload stream: the first message must name the volume"));
    };
    let archive = upload::from_stream(stream, |message| match message.part? {
        Part::Chunk(chunk) => Some(chunk),
        Part::Volume(_) => None,
    });

    run(service, move |node| {
        let replacement = Replacement::prepare(node, &name, BTreeMap::new())?;
        let omissions = exact::import(archive, &replacement.staging.data())?;
        let locked = block_on(node.containers.lock_unmounted_volume(&name))?;
        let previous = replacement.apply(node, "before-import-")?;

        node.events.record(EventType::Volume, "import", &name, &[]);
        let mut response = finish_replacement(node, &name, locked, previous)?;
        response.warnings.extend(omissions.warning());
        Ok(response)
    })
    .await
}

/// The future files of a new or existing volume. Its methods block the thread.
pub(super) struct Replacement {
    pub name: String,
    pub staging: Staging,
    /// The labels of the volume if it has to be created.
    pub labels: BTreeMap<String, String>,
    /// If the volume moves away meanwhile, the replacement must fail instead of creating another one.
    existed: bool,
}

impl Replacement {
    /// Creates the staging directory. Fails before any transfer if the files could not be replaced now.
    pub fn prepare(node: &Node, name: &str, labels: BTreeMap<String, String>) -> Result<Self> {
        drop(block_on(node.containers.lock_unmounted_volume(name))?);
        node.volumes.check_replaceable(name)?;

        let existed = node.volumes.get(name).is_some();
        Ok(Self { name: name.into(), staging: node.volumes.staging()?, labels, existed })
    }

    /// Gives the files to the volume, which the caller has locked. Returns the snapshot with the previous files.
    pub fn apply(&self, node: &Node, prefix: &str) -> Result<Option<String>> {
        if self.existed || node.volumes.get(&self.name).is_some() {
            return Ok(node.volumes.replace(&self.name, &self.staging, prefix)?);
        }

        let spec = VolumeSpec { labels: self.labels.clone(), ..VolumeSpec::default() };
        let record = VolumeRecord::new(&self.name, spec);
        let previous = node.volumes.create_from(record, &self.staging, prefix)?;
        block_on(node.containers.save_new_volume(&self.name)).map(|()| previous)
    }
}
