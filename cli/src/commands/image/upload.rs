//! Streams an archive from a file, a URL or standard input to the daemon.

use std::io::Seek;
use std::path::PathBuf;

use futures::{Stream, stream};
use tokio::io::AsyncRead;
use url::Url;

use crate::error::{Error, Result};
use crate::registry;
use crate::stdio::read_chunk;

/// An archive to upload to the daemon.
pub struct Source {
    path: PathBuf,
    reader: Box<dyn AsyncRead + Unpin + Send>,
}

impl Source {
    /// Opens an archive file. The path `-` selects standard input.
    pub async fn open(path: &std::path::Path) -> Result<Self> {
        if path.as_os_str() == "-" {
            return Ok(Self::stdin());
        }
        let file = tokio::fs::File::open(path).await;
        let file = file.map_err(|source| Error::File { action: "open", path: path.into(), source })?;
        Ok(Self { path: path.into(), reader: Box::new(file) })
    }

    /// Downloads an archive from a URL. Fails if it exceeds the maximum archive size.
    pub async fn fetch(text: &str) -> Result<Self> {
        let url = Url::parse(text).map_err(|error| Error::Files(format!("{text}: {error}")))?;
        let mut spool = build_client::spool(&std::env::temp_dir())?;
        registry::direct_client(Vec::new()).download(&url, None, &spool).await?;
        let rewound = spool.rewind().map_err(|source| Error::File { action: "read", path: text.into(), source });
        rewound.map(|()| Self { path: text.into(), reader: Box::new(tokio::fs::File::from_std(spool)) })
    }

    pub fn stdin() -> Self {
        Self { path: "standard input".into(), reader: Box::new(tokio::io::stdin()) }
    }

    /// Reads the archive in chunks.
    pub fn chunks(self) -> impl Stream<Item = Result<Vec<u8>>> + Send + 'static {
        stream::try_unfold(self, Self::next_chunk)
    }

    async fn next_chunk(mut self) -> Result<Option<(Vec<u8>, Self)>> {
        match read_chunk(&mut *self.reader).await {
            Ok(chunk) => Ok(chunk.map(|chunk| (chunk, self))),
            Err(source) => Err(Error::File { action: "read", path: self.path, source }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use tokio::io::AsyncReadExt;

    #[tokio::test]
    async fn import_source_can_be_a_url() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/root.tar", server.local_addr().unwrap());
        let serving = std::thread::spawn(move || {
            let (mut client, _) = server.accept().unwrap();
            assert!(client.read(&mut [0; 4096]).unwrap() > 0);
            client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\nConnection: close\r\n\r\nroot").unwrap();
        });

        let mut text = String::new();
        Source::fetch(&url).await.unwrap().reader.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "root");
        serving.join().unwrap();
        assert!(Source::fetch("http://").await.is_err());
    }
}
