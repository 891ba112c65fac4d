//! OCI layouts on the client, which it offers through containerd's content service, and in archives.

use std::io::{Read, Seek, Write};

use futures::stream::{self, StreamExt};
use image::content::Spool;
use oci::Digest;
use oci::manifest::{Descriptor, Index};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

use super::Client;
use super::output::read_chunk;
use crate::client::{BlobStore, BuildContext, Error, Result, spool};
use crate::frontend::proto::session::{BlobAction, BlobChunk, BlobWrite, Key};

const READ: &str = "/containerd.services.content.v1.Content/Read";
const WRITE: &str = "/containerd.services.content.v1.Content/Write";
const STORE_KEY: &str = "buildkit-attachable-store-id";

/// An image in one of the client's layouts.
pub struct ClientImage {
    pub client: Client,
    /// The client's name for the layout.
    pub store: String,
    pub root: Digest,
}

impl BlobStore for ClientImage {
    fn root(&self) -> Result<Digest> {
        Ok(self.root)
    }

    fn open(&self, digest: &Digest) -> Result<Box<dyn Read + Send>> {
        let mut file = spool(&self.client.fetcher.temp_dir)?;
        let metadata = vec![(STORE_KEY, self.store.clone())];
        let request = Key { key: digest.to_string() };
        self.client.fetcher.run(async {
            let mut chunks =
                self.client.call::<Key, BlobChunk>(READ, metadata, stream::iter([request]).boxed()).await?;
            let mut writer = Spool::new(&file);
            while let Some(chunk) = chunks.message().await? {
                writer.write_all(&chunk.data).map_err(Error::file("store", "a blob"))?;
            }
            Ok(())
        })?;

        file.rewind().map_err(Error::file("read", "a blob"))?;
        Ok(Box::new(file))
    }
}

/// An image in an archive that the daemon has written.
pub struct ArchiveImage(pub BuildContext);

impl ArchiveImage {
    fn descriptor(&self) -> Result<Descriptor> {
        let index = Index::parse("the image archive", &self.0.read_archive_file("index.json")?.unwrap_or_default())?;
        let first = index.manifests.into_iter().next().ok_or_else(|| Error::input("the image archive is empty"))?;
        Ok(Descriptor { annotations: None, ..first })
    }

    /// Returns the index and the digest of each blob.
    fn blobs(&self) -> impl Iterator<Item = (usize, Digest)> {
        self.0.archive_files().iter().enumerate().filter_map(|(index, file)| {
            let hex = std::str::from_utf8(&file.entry.path).ok()?.strip_prefix("blobs/sha256/")?;
            Some((index, Digest::from_hex(hex).ok()?))
        })
    }

    /// Copies the image to the client's layout `store`. Returns its descriptor as JSON, which the client adds to the
    /// layout's index. Blocks.
    pub fn send(&self, client: &Client, store: &str) -> Result<String> {
        for (index, digest) in self.blobs() {
            match client.fetcher.run(write_blob(client, store, digest, self.0.open(index)?)) {
                Err(Error::Request(status)) if status.code() == Code::AlreadyExists => {}
                written => written?,
            }
        }
        serde_json::to_string(&self.descriptor()?).map_err(Error::input)
    }
}

impl BlobStore for ArchiveImage {
    fn root(&self) -> Result<Digest> {
        Ok(self.descriptor()?.digest)
    }

    fn open(&self, digest: &Digest) -> Result<Box<dyn Read + Send>> {
        let found = self.blobs().find(|(_, blob)| blob == digest);
        self.0.open(found.ok_or_else(|| Error::Input(format!("the image archive has no blob {digest}")))?.0)
    }
}

async fn write_blob(client: &Client, store: &str, digest: Digest, mut blob: Box<dyn Read + Send>) -> Result<()> {
    let (sender, writes) = mpsc::channel(4);
    // Concurrent builds may write the same blob to one layout.
    let upload = format!("{digest}-{}", agent::clock::wall().0);
    let send = async move {
        let mut offset = 0;
        loop {
            let data = read_chunk(&mut blob)?;
            let length = data.len() as u64;
            let action = if length == 0 { BlobAction::Commit } else { BlobAction::Write };
            let write =
                BlobWrite { action: action.into(), upload: upload.clone(), digest: digest.to_string(), offset, data };
            if sender.send(write).await.is_err() || length == 0 {
                return Ok::<_, Error>(());
            }
            offset += length;
        }
    };

    let confirm = async {
        let metadata = vec![(STORE_KEY, store.to_owned())];
        let writes = ReceiverStream::new(writes).boxed();
        let mut responses = client.call::<BlobWrite, ()>(WRITE, metadata, writes).await?;
        while responses.message().await?.is_some() {}
        Ok::<_, Error>(())
    };
    tokio::try_join!(send, confirm).map(drop)
}
