//! Streams dumps from a container to a repository, and back. No dump is written to the node's disk.

use std::io;

use api::backup::{BackupOrder, OrderedVolume, RunResult, VolumeResult};
use backup::Password;
use backup::job::{BackupDump, DUMP_TAG, Label, ReadDump};
use bytes::Bytes;
use futures::{StreamExt, stream};
use model::event::EventType;
use model::{BackupMethod, BackupPolicy, DumpCommands};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use volume::shadow_copies::Purpose;

use super::{Run, restore, save};
use crate::Error;
use crate::volumes::capture::VolumeHooks;

/// The number of parts that wait between a command and the backup helper, so that both work in parallel.
const QUEUED_PARTS: usize = 8;

/// A volume whose policy has a `dump` command.
struct Dumped {
    volume: OrderedVolume,
    commands: DumpCommands,
    hooks: VolumeHooks,
}

impl Dumped {
    /// Returns `None` if the files of `volume` are backed up.
    fn of(volume: &OrderedVolume) -> Result<Option<Self>, Status> {
        let policy = volume.policy.clone().map(BackupPolicy::try_from).transpose()?;
        let Some(BackupPolicy { method: BackupMethod::Dump(commands), hooks, .. }) = policy else { return Ok(None) };

        let hooks = VolumeHooks {
            volume: volume.name.clone(),
            commands: hooks,
            owner: volume.hook_owner.clone(),
            confined_stack: volume.confined_stack.clone(),
        };
        Ok(Some(Self { volume: volume.clone(), commands, hooks }))
    }
}

/// Saves the dumps of `order`, and then the files of its other volumes. In this sequence, the backup has every file
/// that a row of a dump refers to.
pub(super) async fn save_with_files(run: &Run, mut order: BackupOrder) -> Result<RunResult, Status> {
    let mut tags = order.tags.clone();
    tags.push(DUMP_TAG.to_owned());
    let label = Label { unix_seconds: order.unix_seconds, hostname: run.node.host.hostname.clone(), tags };

    let mut dumps = Vec::new();
    for volume in std::mem::take(&mut order.volumes) {
        match Dumped::of(&volume)? {
            Some(dumped) => dumps.push(save_dump(run, &dumped, label.clone()).await?),
            None => order.volumes.push(volume),
        }
    }

    let mut result = if order.volumes.is_empty() { RunResult::default() } else { save::save(run, order).await? };
    result.volumes.extend(dumps);
    Ok(result)
}

async fn save_dump(run: &Run, dumped: &Dumped, label: Label) -> Result<VolumeResult, Status> {
    let volume = &dumped.volume;
    let command = run.node.captures.dump_command(&dumped.hooks, "dump", &dumped.commands.dump)?;
    save::check_identities(run, std::slice::from_ref(volume)).await?;
    let record = run.node.volumes.get(&volume.name).ok_or_else(|| Error::NoSuchVolume(volume.name.clone()))?;

    // The shadow copy of an earlier policy takes as much space as the volume.
    run.node.captures.discard(&volume.name, Purpose::Backup).await;

    // The stream ends with an error unless the command has succeeded, so no snapshot of a partial dump is written.
    let (parts, queued) = mpsc::channel(QUEUED_PARTS);
    let (succeeded, verdict) = oneshot::channel::<()>();
    let end = async { verdict.await.map(|()| Bytes::new()).map_err(|_| io::Error::other("its command has failed")) };
    let data = ReceiverStream::new(queued).map(Ok).chain(stream::once(end)).boxed();

    let read = async {
        run.node.captures.between_hooks(&dumped.hooks, command.read(parts)).await?;
        // A failed job reports its own error.
        let _ = succeeded.send(());
        Ok::<_, Status>(())
    };
    let job = BackupDump { password: Password(volume.password.clone()), label, data };
    let (saved, ()) = tokio::try_join!(run.job(volume, "Dumping", job), read)?;

    Ok(VolumeResult { is_dump: true, ..save::volume_result(record, saved) })
}

/// Streams the dump of `volume` into its `restore` command.
pub(super) async fn load(run: &Run, volume: &OrderedVolume) -> Result<RunResult, Status> {
    let (Some(dumped), Some(snapshot)) = (Dumped::of(volume)?, volume.snapshot.clone()) else {
        return Err(Status::invalid_argument("the order lacks a snapshot or a `restore` command"));
    };
    let command = match run.node.captures.dump_command(&dumped.hooks, "restore", &dumped.commands.restore) {
        Ok(command) => command,
        Err(error) => return restore::not_started(error),
    };
    save::check_identities(run, std::slice::from_ref(volume)).await?;

    let (output, parts) = mpsc::channel(QUEUED_PARTS);
    let job = ReadDump { password: Password(volume.password.clone()), snapshot, output };
    command.write(parts, run.job(volume, "Loading", job)).await?;

    run.node.events.record(EventType::Volume, "restore", &volume.name, &[]);
    Ok(RunResult::default())
}
