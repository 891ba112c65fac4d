//! `orca import` and `orca load`, which create images from archives.

use std::io::Seek;
use std::path::PathBuf;

use api::node::{
    ImportHeader, ImportImageRequest, LoadHeader, LoadImageRequest, import_image_request, load_image_request,
};
use clap::Args;
use tokio::io::AsyncRead;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use url::Url;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;
use crate::stdio::read_chunk;
use crate::{build, registry};

/// Arguments of `orca import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Apply a Dockerfile instruction to the created image
    #[arg(short, long, value_name = "INSTRUCTION")]
    change: Vec<String>,
    /// Set the commit message for the imported image
    #[arg(short, long)]
    message: Option<String>,
    /// Platform of the image, such as linux/arm64
    #[arg(long)]
    platform: Option<String>,
    /// Tarball of a root filesystem: a file, a URL, or - for STDIN
    file: PathBuf,
    /// Name of the image
    reference: Option<String>,
}

/// Arguments of `orca load`.
#[derive(Debug, Args)]
pub struct LoadArgs {
    /// Read from a tar archive file, instead of STDIN
    #[arg(short, long)]
    input: Option<PathBuf>,
    /// Suppress the load output
    #[arg(short, long)]
    quiet: bool,
    /// Load only this platform of a multi-platform image
    #[arg(long)]
    platform: Option<String>,
}

/// Creates an image from a root filesystem tarball.
pub async fn import(host: &DaemonTarget, args: ImportArgs) -> Result<()> {
    let url = args.file.to_str().filter(|text| text.starts_with("http://") || text.starts_with("https://"));
    let mut source = match url {
        Some(url) => Source::fetch(url).await?,
        None => Source::open(&args.file).await?,
    };
    let mut client = Client::connect_or_start(host).await?;
    let header = ImportHeader {
        reference: args.reference,
        changes: args.change,
        message: args.message,
        platform: args.platform,
    };
    let first = import_image_request::Part::Header(header);
    let wrap = |part| ImportImageRequest { part: Some(part) };
    let (parts, requests) = mpsc::channel(4);
    let upload = upload(&mut source, parts, wrap(first), |chunk| wrap(import_image_request::Part::Chunk(chunk)));
    let (reply, sent) = tokio::join!(client.node.import_image(ReceiverStream::new(requests)), upload);
    sent?;
    format::write(&format!("{}\n", reply?.into_inner().id))
}

/// Loads images from a `docker save` or OCI layout archive.
pub async fn load(host: &DaemonTarget, args: LoadArgs) -> Result<()> {
    let mut source = match &args.input {
        Some(path) => Source::open(path).await?,
        None if crate::terminal::stdin_is_terminal() => {
            return Err(Error::Unsupported {
                what: "loading an archive from a terminal".into(),
                instead: "use --input FILE, or redirect the archive to standard input".into(),
            });
        }
        None => Source::stdin(),
    };
    let mut client = Client::connect_or_start(host).await?;
    let first = load_image_request::Part::Header(LoadHeader { platform: args.platform });
    let wrap = |part| LoadImageRequest { part: Some(part) };
    let (parts, requests) = mpsc::channel(4);
    let upload = upload(&mut source, parts, wrap(first), |chunk| wrap(load_image_request::Part::Chunk(chunk)));
    let (reply, sent) = tokio::join!(client.node.load_image(ReceiverStream::new(requests)), upload);
    sent?;
    let loaded = reply?.into_inner().loaded;
    if args.quiet {
        return Ok(());
    }
    format::write(&loaded.iter().map(|name| format!("Loaded image: {name}\n")).collect::<String>())
}

/// An archive to upload to the daemon.
struct Source {
    path: PathBuf,
    reader: Box<dyn AsyncRead + Unpin + Send>,
}

impl Source {
    async fn open(path: &std::path::Path) -> Result<Self> {
        if path.as_os_str() == "-" {
            return Ok(Self::stdin());
        }
        let file = tokio::fs::File::open(path).await;
        let file = file.map_err(|source| Error::File { action: "open", path: path.into(), source })?;
        Ok(Self { path: path.into(), reader: Box::new(file) })
    }

    /// Downloads an archive from a URL. Fails if it exceeds the maximum archive size.
    async fn fetch(text: &str) -> Result<Self> {
        let url = Url::parse(text).map_err(|error| Error::Files(format!("{text}: {error}")))?;
        let mut spool = build::spool()?;
        registry::direct_client(Vec::new()).download(&url, &spool).await?;
        let rewound = spool.rewind().map_err(|source| Error::File { action: "read", path: text.into(), source });
        rewound.map(|()| Self { path: text.into(), reader: Box::new(tokio::fs::File::from_std(spool)) })
    }

    fn stdin() -> Self {
        Self { path: "standard input".into(), reader: Box::new(tokio::io::stdin()) }
    }
}

/// Sends the header and then all chunks of the archive. Returns early if the daemon stops reading.
async fn upload<T>(source: &mut Source, parts: mpsc::Sender<T>, first: T, wrap: impl Fn(Vec<u8>) -> T) -> Result<()> {
    if parts.send(first).await.is_err() {
        return Ok(());
    }
    loop {
        let chunk = read_chunk(&mut *source.reader).await;
        match chunk.map_err(|error| Error::File { action: "read", path: source.path.clone(), source: error })? {
            None => return Ok(()),
            Some(chunk) => {
                if parts.send(wrap(chunk)).await.is_err() {
                    return Ok(());
                }
            }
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
