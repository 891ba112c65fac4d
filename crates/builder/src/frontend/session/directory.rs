//! Reads a directory of the client with `FileSync.DiffCopy`: the client lists it, and sends files on request.
//!
//! Contents are stored in one anonymous file, so the client's paths and symlinks never touch this host's filesystem.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Seek, SeekFrom, Write};
use std::ops::Range;

use api::image::BuildFiles;
use futures::StreamExt;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use image::archive::Limits;
use image::content::Spool;
use tonic::Streaming;

use super::{Client, stat};
use crate::client::{BuildContext, Error, LazyContext, Result, Stamper, spool};
use crate::frontend::proto::session::{Packet, PacketKind};
use crate::layer::{ContextKind, TarFile};

/// The maximum number of ignore patterns. Each is sent in a header.
const PATTERNS_MAX: usize = 10_000;

/// A directory that is listed on first use.
pub struct Directory {
    client: Client,
    name: String,
    /// The text of the ignore file, if it is not the directory's own `.dockerignore`.
    ignore: Option<Vec<u8>>,
    transfer: Option<Transfer>,
}

impl Directory {
    /// Refers to the directory that the client offers as `name`.
    pub fn new(client: Client, name: &str, ignore: Option<Vec<u8>>) -> Directory {
        Directory { client, name: name.to_owned(), ignore, transfer: None }
    }

    /// Fetches only the files at `paths` and the targets of symlinks among them. Blocks.
    pub fn read(&self, paths: &[String]) -> Result<BuildContext> {
        let client = &self.client;
        let metadata = self.metadata("followpaths", paths);
        client.fetcher.run(async {
            let mut transfer = Transfer::list(client, metadata).await?;
            let all: Vec<u32> = transfer.missing.keys().copied().collect();
            transfer.fetch(&all).await?;
            Ok(transfer.context)
        })
    }

    fn list(&self) -> Result<Transfer> {
        let ignore = match &self.ignore {
            Some(text) => text.clone(),
            None => self.read(&[".dockerignore".to_owned()])?.read_archive_file(".dockerignore")?.unwrap_or_default(),
        };
        let text =
            model::text::decode_commented(&ignore).map_err(|error| Error::Input(format!(".dockerignore: {error}")))?;
        let patterns = ignore_patterns(&text);
        if patterns.len() > PATTERNS_MAX {
            return Err(Error::Input(format!(".dockerignore has more than {PATTERNS_MAX} patterns")));
        }
        self.client.fetcher.run(Transfer::list(&self.client, self.metadata("exclude-patterns", &patterns)))
    }

    /// Returns the headers of a transfer. Clients before BuildKit 0.12 cannot decode values, so they are encoded only
    /// if necessary.
    fn metadata(&self, key: &'static str, values: &[String]) -> Vec<(&'static str, String)> {
        let mut metadata = vec![("dir-name", self.name.clone())];
        metadata.extend(values.iter().map(|value| (key, value.clone())));
        if metadata.iter().any(|(_, value)| value.contains(|c: char| !c.is_ascii() || c.is_control())) {
            for (_, value) in &mut metadata {
                *value = url::form_urlencoded::byte_serialize(value.as_bytes()).collect();
            }
            let flags = ["dir-name-encoded", "followpaths-encoded", "exclude-patterns-encoded"];
            metadata.extend(flags.map(|flag| (flag, "1".to_owned())));
        }
        metadata
    }
}

impl LazyContext for Directory {
    fn load(&mut self, needed: &[u32]) -> Result<&mut BuildContext> {
        let transfer = self.transfer.take().map_or_else(|| self.list(), Ok)?;
        let transfer = self.transfer.insert(transfer);
        self.client.fetcher.run(transfer.fetch(needed))?;
        Ok(&mut transfer.context)
    }

    fn listing(&mut self) -> Result<BuildFiles> {
        let mut files = self.load(&[])?.list()?;
        let Some(key) = self.client.link.as_ref().and_then(|link| link.shared_key.as_ref()) else {
            return Ok(BuildFiles { files, context_id: String::new() });
        };

        // A job that runs again gets the same stamps, because it reads the same transfer.
        let stamps = self.transfer.iter().flat_map(|transfer| &transfer.stamps);
        for (file, stamp) in files.iter_mut().zip(stamps) {
            file.stamp.clone_from(stamp);
        }
        Ok(BuildFiles { files, context_id: format!("{key} ({})", self.name) })
    }
}

/// Returns the patterns of an ignore file, normalized as the client expects them.
fn ignore_patterns(text: &str) -> Vec<String> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let normalize = |line: &str| {
        let (negation, pattern) = line.strip_prefix('!').map_or(("", line), |rest| ("!", rest.trim()));
        let pattern = if pattern.starts_with('/') { model::clean_container_path(pattern) } else { pattern.to_owned() };
        format!("{negation}{}", pattern.strip_prefix('/').filter(|rest| !rest.is_empty()).unwrap_or(&pattern))
    };
    lines.map(str::trim).filter(|line| !line.is_empty()).map(normalize).collect()
}

/// An open `DiffCopy` call.
struct Transfer {
    /// Requests files by ID. The listing bounds the queue.
    requests: UnboundedSender<u32>,
    packets: Streaming<Packet>,
    context: BuildContext,
    /// The stamp of each file, by index in the context.
    stamps: Vec<Vec<u8>>,
    /// The context's sparse spool file, which has room for every listed file.
    spool: File,
    /// The ID and the place in the spool of each file that has not arrived, by index in the context.
    missing: BTreeMap<u32, (u32, Range<u64>)>,
}

impl Transfer {
    async fn list(client: &Client, metadata: Vec<(&'static str, String)>) -> Result<Transfer> {
        let stamper = Stamper::start();
        let (requests, ids) = unbounded();
        let ids = ids.map(|id| Packet { kind: PacketKind::Request.into(), id, ..Packet::default() }).boxed();
        let mut packets = client.call("/moby.filesync.v1.FileSync/DiffCopy", metadata, ids).await?;
        let mut files = Vec::new();
        let mut stamps = Vec::new();
        let mut missing = BTreeMap::new();
        let mut limits = client.fetcher.context_limits();
        let mut end = 0_u64;
        for id in 0_u32.. {
            let Some(stat) = next_packet(&mut packets, PacketKind::Stat).await?.stat else { break };
            let stamp = stamper.stamp(stat.mtime_nanos.into(), &[stat.mode.into()]);
            let entry = stat::to_entry(stat);
            let offset = end;
            limits.consume(entry.as_ref().map_or(0, |entry| entry.heap_bytes()))?;
            let Some(entry) = entry else { continue };
            if let ContextKind::File(size @ 1..) = entry.kind {
                end = end.checked_add(size).ok_or(image::Error::ContextTooLarge)?;
                missing.insert(files.len() as u32, (id, offset..end));
            }
            files.push(TarFile { entry, offset });
            stamps.push(stamp);
        }

        let spool = spool(&client.fetcher.temp_dir)?;
        let context = BuildContext::Archive { spool: spool.try_clone().map_err(store_error)?, files };
        Ok(Transfer { requests, packets, context, stamps, spool, missing })
    }

    /// Receives the files with these indexes. The client interleaves their packets.
    async fn fetch(&mut self, indexes: &[u32]) -> Result<()> {
        let mut pending = self.request(indexes)?;
        let mut writer = Spool::new(&self.spool);
        while !pending.is_empty() {
            let Packet { id, data, .. } = next_packet(&mut self.packets, PacketKind::Data).await?;
            let unknown = || Error::input("the client sent a file that was not requested");
            let (index, rest) = pending.get_mut(&id).ok_or_else(unknown)?;
            if data.is_empty() && rest.start == rest.end {
                self.missing.remove(&*index);
                pending.remove(&id);
            } else if (1..=rest.end - rest.start).contains(&(data.len() as u64)) {
                (&self.spool).seek(SeekFrom::Start(rest.start)).map_err(store_error)?;
                writer.write_all(&data).map_err(store_error)?;
                rest.start += data.len() as u64;
            } else {
                let name = self.context.name(*index as usize);
                return Err(Error::Input(format!("{name} is unreadable, or its size changed during the build")));
            }
        }
        Ok(())
    }

    /// Requests those of the files that are missing. Returns the index and the place of each, by ID.
    fn request(&self, indexes: &[u32]) -> Result<BTreeMap<u32, (u32, Range<u64>)>> {
        let find = |index: &u32| self.missing.get(index).map(|(id, place)| (*id, (*index, place.clone())));
        let pending: BTreeMap<_, _> = indexes.iter().filter_map(find).collect();
        let limit = Limits::default().bytes;
        if pending.values().map(|(_, place)| place.end - place.start).sum::<u64>() > limit {
            return Err(Error::Input(format!("the files to copy from the build context exceed {} GiB", limit >> 30)));
        }
        for id in pending.keys() {
            // If the call has ended, reading the next packet reports why.
            let _ = self.requests.unbounded_send(*id);
        }
        Ok(pending)
    }
}

fn store_error(error: std::io::Error) -> Error {
    Error::file("store", "the build context")(error)
}

async fn next_packet(packets: &mut Streaming<Packet>, expected: PacketKind) -> Result<Packet> {
    match packets.message().await? {
        Some(packet) if packet.kind() == expected => Ok(packet),
        Some(packet) if packet.kind() == PacketKind::Failure => Err(Error::Input(format!(
            "the client cannot read the build context: {}",
            String::from_utf8_lossy(&packet.data)
        ))),
        _ => Err(Error::input("the client ended the transfer of the build context unexpectedly")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignore_patterns_lose_comments_spaces_and_the_leading_slash() {
        assert_eq!(ignore_patterns("# c\n /a/../b \n\n! /b/c\n**/*.o\n/\n"), ["b", "!b/c", "**/*.o", "/"]);
    }
}
