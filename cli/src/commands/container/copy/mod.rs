//! `orca cp`: copies files between the local filesystem and a container.

mod local;
mod paths;
mod transfer;

use std::io;
use std::path::PathBuf;

use api::files::copy_from_response::Part as FromPart;
use api::files::{CopyFromRequest, CopyToHeader, PathStat, StatPathRequest};
use api::missing::Missing;
use clap::Args;
use futures::TryStreamExt;
use rustix::fs::FileType;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::client::{Client, DaemonTarget, locate};
use crate::error::{Error, Result};
use crate::output::{archive, human, terminal};
use crate::stdio::read_chunk;
use paths::CopyInfo;

pub use paths::container_path;

/// Arguments of `orca cp`.
#[derive(Debug, Args)]
pub struct CopyArgs {
    #[command(flatten)]
    pub options: CopyOptions,
    /// Hide the progress (the default if standard output is not a terminal)
    #[arg(short, long)]
    pub quiet: bool,
    /// CONTAINER:PATH, a local path, or - for a tar archive on standard input
    pub source: String,
    /// CONTAINER:PATH, a local path, or - to write a tar archive to standard output
    pub target: String,
}

/// Options shared by `orca cp` and `orca compose cp`.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct CopyOptions {
    /// Archive mode: preserve owners, setuid bits and capabilities also when copying out of a container
    #[arg(short, long)]
    pub archive: bool,
    /// Always follow a symlink in SOURCE
    #[arg(short = 'L', long)]
    pub follow_link: bool,
}

/// Runs `orca cp`.
pub async fn copy(host: &DaemonTarget, args: CopyArgs) -> Result<()> {
    let CopyArgs { options, quiet, source, target } = args;
    let ends = (container_path(&source), container_path(&target));
    let local_client = match ends {
        (Some(_), Some(_)) => {
            return Err(Error::Unsupported {
                what: "copying between containers".into(),
                instead: "copy to the local filesystem first, or use a pipe: orca cp A:PATH - | orca cp - B:PATH"
                    .into(),
            });
        }
        (None, None) => {
            let reason = "one of source and destination must be CONTAINER:PATH".into();
            return Err(Error::Flag { flag: "the source", value: source, reason });
        }
        _ => Client::connect(host).await?,
    };

    let bytes = match ends {
        (Some((name, path)), _) => {
            let (mut client, container) = locate::find(&local_client, name).await?;
            from_container(&mut client, options, &container, path, &target).await?
        }
        (_, Some((name, path))) => {
            let (mut client, container) = locate::find(&local_client, name).await?;
            to_container(&mut client, options, &source, &container, path).await?
        }
        _ => return Ok(()),
    };
    if !quiet && terminal::stdout_is_terminal() && target != "-" {
        eprintln!("Successfully copied {} to {target}", human::size(bytes));
    }
    Ok(())
}

async fn stat(client: &mut Client, container: &str, path: &str) -> Result<PathStat, tonic::Status> {
    let request = StatPathRequest { container: container.into(), path: path.as_bytes().to_vec() };
    Ok(client.files.stat_path(request).await?.into_inner())
}

fn is_dir(stat: &PathStat) -> bool {
    FileType::from_raw_mode(stat.mode as _) == FileType::Directory
}

/// Copies `path` from a container to the local path `target`. Returns the number of bytes copied.
pub async fn from_container(
    client: &mut Client,
    options: CopyOptions,
    container: &str,
    path: &str,
    target: &str,
) -> Result<u64> {
    let local_info = if target == "-" { None } else { Some(local::target(target)?) };
    let mut source = CopyInfo { path: paths::absolute("/", path), exists: true, ..CopyInfo::default() };
    if options.follow_link {
        let link = stat(client, container, &source.path).await?.link_target;
        if let Some(link) = link {
            (source.path, source.name) = paths::rebase_resolved(&source.path, &String::from_utf8_lossy(&link));
        }
    }

    let request = CopyFromRequest { container: container.into(), path: source.path.clone().into_bytes() };
    let mut stream = client.files.copy_from(request).await?.into_inner();
    let first = stream.message().await?.and_then(|message| message.part);
    let Some(FromPart::Stat(stat)) = first else {
        return Err(Error::Files("protocol error: the daemon sent no archive for the requested path".into()));
    };
    source.is_dir = is_dir(&stat);

    // Take the name from the requested path, not from `stat.name`. Otherwise the node that runs the container could
    // choose which local file is written.
    let in_archive = paths::base_name(&source.path);
    let chunks = forward_chunks(stream);
    let Some(local_info) = local_info else {
        return to_stdout(chunks).await;
    };

    // The first path component in the archive is the source's name after resolving symlinks. The copy must use the name
    // that the user requested instead.
    let requested = source.name.take();
    let named = CopyInfo { path: format!("/{in_archive}"), name: requested.clone(), ..source };
    let plan = paths::plan(&named, &local_info).map_err(|error| invalid_destination(target, error))?;
    let name = plan.rename.map(|(_, to)| to).or(requested).unwrap_or_else(|| in_archive.clone());
    let done = transfer::extract_local(chunks, &plan.directory, (in_archive, name), options.archive).await?;
    warn_dropped(done.dropped_attributes);
    Ok(done.bytes)
}

fn invalid_destination(path: &str, error: paths::CopyPathError) -> Error {
    Error::Flag { flag: "the destination", value: path.into(), reason: error.to_string() }
}

fn warn_dropped(count: u64) {
    if count > 0 {
        eprintln!(
            "orca: warning: {count} extended attributes were not copied: the destination filesystem does not support them"
        );
    }
}

/// Forwards the stream's chunks to a channel that a blocking thread can read.
fn forward_chunks(mut stream: tonic::Streaming<api::files::CopyFromResponse>) -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let (sender, receiver) = transfer::channel();
    tokio::spawn(async move {
        loop {
            let item = match stream.message().await {
                Ok(None) => return,
                Ok(Some(message)) => match message.part {
                    Some(FromPart::Chunk(chunk)) => Ok(chunk),
                    _ => continue,
                },
                Err(status) => Err(io::Error::other(status.message().to_owned())),
            };

            let last = item.is_err();
            if sender.send(item).await.is_err() || last {
                return;
            }
        }
    });
    receiver
}

async fn to_stdout(chunks: mpsc::Receiver<io::Result<Vec<u8>>>) -> Result<u64> {
    let mut bytes = 0;
    let chunks = ReceiverStream::new(chunks).inspect_ok(|chunk| bytes += chunk.len() as u64);
    archive::write_to_stdout(chunks.map_err(|source| Error::Terminal { action: "write the archive", source })).await?;
    Ok(bytes)
}

/// Copies the local path `source` into a container. Returns the number of bytes copied.
pub async fn to_container(
    client: &mut Client,
    options: CopyOptions,
    source: &str,
    container: &str,
    path: &str,
) -> Result<u64> {
    let destination = stat_destination(client, container, path).await?;
    let (directory, chunks) = if source == "-" {
        if !destination.is_dir {
            let reason = "it must be a directory to extract a tar archive into".into();
            return Err(Error::Flag { flag: "the destination", value: format!("{container}:{path}"), reason });
        }
        (destination.path, stdin_chunks())
    } else {
        let local_info = local::source(source, options.follow_link)?;
        let plan = paths::plan(&local_info, &destination)
            .map_err(|error| invalid_destination(&format!("{container}:{path}"), error))?;
        let name = match (plan.rename, &local_info.name) {
            (Some((_, to)), _) => to,
            (None, Some(name)) => name.clone(),
            (None, None) => paths::base_name(&local_info.path),
        };
        (plan.directory, transfer::pack_local(&local_info.path, &name))
    };

    let header = CopyToHeader {
        container: container.into(),
        path: directory.into_bytes(),
        // dockerd keeps the numeric owners with and without `--archive`, although its documentation says otherwise.
        keep_owners: true,
        ..CopyToHeader::default()
    };
    upload_archive(client, header, chunks).await
}

/// The maximum total length of the paths that one request removes, in bytes.
const MAX_REMOVE_BYTES: usize = 64 << 10;

/// Deletes the paths in `remove` from a container, then copies each local file, symlink or directory in `files` to its
/// container path. The copies belong to the container's user if it has one, and otherwise keep their owners.
pub async fn sync(
    client: &mut Client,
    container: &str,
    remove: &[Vec<u8>],
    files: &[(PathBuf, Vec<u8>)],
) -> Result<()> {
    let header = |remove: &[Vec<u8>]| CopyToHeader {
        container: container.into(),
        path: b"/".to_vec(),
        keep_owners: true,
        replace: true,
        remove: remove.to_vec(),
        keep_directories: true,
        chown_to_user: true,
    };

    let mut rest = remove;
    loop {
        let mut bytes = 0;
        let fits = rest.iter().take_while(|path| {
            bytes += path.len();
            bytes <= MAX_REMOVE_BYTES
        });
        let (now, later) = rest.split_at(fits.count().max(1).min(rest.len()));
        if later.is_empty() {
            return upload_archive(client, header(now), transfer::pack_files(files.to_vec())).await.map(drop);
        }
        upload_archive(client, header(now), transfer::pack_files(Vec::new())).await?;
        rest = later;
    }
}

/// Stats the destination path in a container, following a symlink. A missing path is not an error, because the copy can
/// create it if its parent exists.
async fn stat_destination(client: &mut Client, container: &str, path: &str) -> Result<CopyInfo> {
    let mut destination = CopyInfo { path: paths::absolute("/", path), ..CopyInfo::default() };
    let mut found = stat(client, container, &destination.path).await;
    if let Ok(PathStat { link_target: Some(link), .. }) = &found {
        destination.path = String::from_utf8_lossy(link).into_owned();
        found = stat(client, container, &destination.path).await;
    }

    match found {
        Ok(stat) => {
            let kind = FileType::from_raw_mode(stat.mode as _);
            if !matches!(kind, FileType::Directory | FileType::RegularFile) {
                let reason = "it must be a directory or a regular file".into();
                return Err(Error::Flag { flag: "the destination", value: format!("{container}:{path}"), reason });
            }
            (destination.exists, destination.is_dir) = (true, is_dir(&stat));
            Ok(destination)
        }
        Err(status) if Missing::File.is_cause_of(&status) => Ok(destination),
        Err(status) => Err(status.into()),
    }
}

fn stdin_chunks() -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let (sender, receiver) = transfer::channel();
    tokio::spawn(async move {
        let mut stdin = tokio::io::stdin();
        loop {
            match read_chunk(&mut stdin).await {
                Ok(None) => return,
                Ok(Some(chunk)) => {
                    if sender.send(Ok(chunk)).await.is_err() {
                        return;
                    }
                }
                Err(error) => {
                    let _ = sender.send(Err(error)).await;
                    return;
                }
            }
        }
    });
    receiver
}

/// Uploads a tar archive to a container. Returns the number of bytes copied.
async fn upload_archive(
    client: &mut Client,
    header: CopyToHeader,
    chunks: mpsc::Receiver<io::Result<Vec<u8>>>,
) -> Result<u64> {
    let upload = client::upload::copy_to(client, header, ReceiverStream::new(chunks)).await;
    if let Some(source) = upload.read_error {
        return Err(Error::Terminal { action: "read the files to copy", source });
    }

    let reply = upload.reply?;
    warn_dropped(reply.dropped_attributes);
    Ok(reply.bytes)
}
