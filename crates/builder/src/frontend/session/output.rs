//! Sends the output of a build with `FileSend.DiffCopy`. The client chooses the destination by the exporter's number.

use std::collections::BTreeMap;
use std::io::Read;

use futures::stream::{self, StreamExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{Client, stat};
use crate::client::{BuildContext, Error, Result};
use crate::frontend::proto::session::{Chunk, Packet, PacketKind, Stat};
use crate::layer::{ContextKind, TarFile};

const METHOD: &str = "/moby.filesync.v1.FileSend/DiffCopy";
const EXPORTER_KEY: &str = "buildkit-attachable-exporter-id";
/// The maximum number of bytes of a file in one message.
const CHUNK_BYTES: u64 = 256 << 10;

impl Client {
    /// Sends a single file.
    pub async fn send_file(&self, exporter: usize, mut chunks: mpsc::Receiver<Vec<u8>>) -> Result<()> {
        // The client may truncate its file when the call starts, which a failed build should not cause.
        let Some(first) = chunks.recv().await else { return Ok(()) };
        let chunks = stream::iter([first]).chain(ReceiverStream::new(chunks)).map(|data| Chunk { data }).boxed();
        let mut responses = self.call::<Chunk, ()>(METHOD, vec![(EXPORTER_KEY, exporter.to_string())], chunks).await?;
        while responses.message().await?.is_some() {}
        Ok(())
    }

    /// Sends the files of an archive into a directory. Blocks.
    pub fn send_tree(&self, exporter: usize, tree: &BuildContext) -> Result<()> {
        let (indexes, stats) = listing(tree.archive_files());
        let stats = stats.into_iter().map(Some).chain([None]).map(|stat| Packet { stat, ..Packet::default() });
        let (sender, packets) = mpsc::channel(4);
        let packets = stream::iter(stats).chain(ReceiverStream::new(packets)).boxed();

        // The second header states that all platforms come in one transfer, which `mode=delete` requires.
        let metadata = vec![(EXPORTER_KEY, exporter.to_string()), ("buildkit-exporter-multi-platform", "1".to_owned())];
        self.fetcher.run(async move {
            let mut requests = self.call::<Packet, Packet>(METHOD, metadata, packets).await?;
            loop {
                let request = requests.message().await?.unwrap_or_default();
                match (request.kind(), indexes.get(request.id as usize)) {
                    (PacketKind::Request, Some(index)) => send_content(request.id, tree.open(*index)?, &sender).await?,
                    (PacketKind::Finish, _) => break,
                    _ => {
                        let reason = String::from_utf8_lossy(&request.data);
                        return Err(Error::Input(format!("the client stopped writing the output: {reason}")));
                    }
                }
            }

            let _ = sender.send(Packet { kind: PacketKind::Finish.into(), ..Packet::default() }).await;
            drop(sender);
            while requests.message().await?.is_some() {}
            Ok(())
        })
    }
}

async fn send_content(id: u32, mut file: Box<dyn Read + Send>, packets: &mpsc::Sender<Packet>) -> Result<()> {
    loop {
        let data = read_chunk(&mut file)?;
        let is_end = data.is_empty();
        if packets.send(Packet { kind: PacketKind::Data.into(), id, data, stat: None }).await.is_err() || is_end {
            return Ok(());
        }
    }
}

/// Reads the data of the next message, which is empty at the end of the file.
pub fn read_chunk(file: impl Read) -> Result<Vec<u8>> {
    let mut data = Vec::new();
    file.take(CHUNK_BYTES).read_to_end(&mut data).map_err(Error::file("read", "the output of the build"))?;
    Ok(data)
}

/// Lists an archive in the order of a sorted directory walk, as the client requires. Returns the index of each file's
/// content, and its metadata. Of several hard links, the first in this order has the content.
fn listing(files: &[TarFile]) -> (Vec<usize>, Vec<Stat>) {
    fn components(path: &[u8]) -> Vec<&[u8]> {
        path.split(|byte| *byte == b'/').filter(|name| !matches!(*name, b"" | b".")).collect()
    }
    let sorted: BTreeMap<_, _> =
        files.iter().enumerate().map(|(index, file)| (components(&file.entry.path), index)).collect();
    let mut indexes = Vec::new();
    let mut stats = Vec::<Stat>::new();
    let mut first_links = BTreeMap::new();
    for (path, index) in sorted.iter().filter(|(path, _)| !path.is_empty()) {
        let index = *match &files[*index].entry.kind {
            ContextKind::HardLink(target) => sorted.get(&components(target)).unwrap_or(index),
            _ => index,
        };
        let mut stat = stat::from_entry(path.join(&b'/'), &files[index].entry);
        let first = *first_links.entry(index).or_insert(stats.len());
        if let Some(first) = stats.get(first).filter(|_| stat.target.is_empty()) {
            stat.target = first.path.clone();
        }
        indexes.push(index);
        stats.push(stat);
    }
    (indexes, stats)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layer::ContextEntry;

    #[test]
    fn listing_has_walk_order_and_hard_links_point_backwards() {
        let files = [
            ("a.b", ContextKind::File(1)),
            ("a/", ContextKind::Directory),
            ("a/x", ContextKind::HardLink("a.b".into())),
        ];

        let (indexes, stats) = listing(&files.map(|(path, kind)| TarFile {
            entry: ContextEntry { path: path.into(), kind, mode: 0, uid: 0, gid: 0, mtime: 0, xattrs: Vec::new() },
            offset: 0,
        }));
        let shown: Vec<_> =
            stats.iter().map(|stat| format!("{}>{}", stat.path.escape_ascii(), stat.target.escape_ascii())).collect();
        assert_eq!((indexes, shown.join(" ").as_str()), (vec![1, 0, 0], "a> a/x> a.b>a/x"));
    }
}
