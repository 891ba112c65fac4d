//! Runs network transfers for the synchronous code that reads a build's inputs.

use std::fs::File;
use std::io::Seek;
use std::path::PathBuf;

use registry::{block_on, direct_client};
use sys::git::Access;
use tokio::sync::watch;
use url::Url;

use super::context::spool;
use super::error::{Error, Result};

/// The settings with which a build's remote inputs are fetched.
#[derive(Debug, Clone)]
pub struct Fetcher {
    /// The directory for downloads and checkouts.
    pub temp_dir: PathBuf,
    /// Which of this process's credentials git may use.
    pub access: Access,
    /// Transfers are cancelled when the sender of this channel is dropped.
    pub cancel: Option<watch::Receiver<()>>,
    /// Reports a warning about a source.
    pub warn: fn(&str),
}

impl Fetcher {
    /// Returns the settings for sources that the user of this process has named.
    pub fn for_user(warn: fn(&str)) -> Fetcher {
        Fetcher { temp_dir: std::env::temp_dir(), access: Access::USER, cancel: None, warn }
    }

    /// Blocks until `transfer` completes or is cancelled. The transfer has its own thread, so it may block on files.
    pub fn run<T: Send>(&self, transfer: impl Future<Output = Result<T>> + Send) -> Result<T> {
        let work = async {
            let Some(mut cancel) = self.cancel.clone() else { return transfer.await };
            tokio::select! {
                result = transfer => result,
                _ = cancel.changed() => Err(Error::input("the build was cancelled")),
            }
        };
        block_on(work).map_err(Error::file("run", "a network request"))?
    }

    /// Downloads a URL to an anonymous temporary file.
    pub fn download(&self, url: &Url) -> Result<File> {
        let mut spool = spool(&self.temp_dir)?;
        self.run(async { Ok(direct_client(Vec::new()).download(url, &spool).await?) })?;
        spool.rewind().map_err(Error::file("read", "the download"))?;
        Ok(spool)
    }
}
