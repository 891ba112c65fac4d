//! Runs network transfers for the synchronous code that reads a build's inputs.

use std::fs::File;
use std::io::Seek;
use std::path::PathBuf;

use registry::{InsecureRegistry, Registries, block_on, direct_client};
use sys::git::Access;
use tokio::sync::watch;
use url::Url;

use super::context::spool;
use super::error::{Error, Result};
use crate::layer::ContextLimits;

/// The settings with which a build's remote inputs are fetched.
#[derive(Clone)]
pub struct Fetcher {
    /// The directory for downloads and checkouts.
    pub temp_dir: PathBuf,
    /// Which of this process's credentials git may use.
    pub access: Access,
    /// Transfers are cancelled when the sender of this channel is dropped.
    pub cancel: Option<watch::Receiver<()>>,
    /// Reports a warning about a source.
    pub warn: fn(&str),
    /// Set if the daemon fetches the inputs for a deployer.
    pub confined: Option<ConfinedFetch>,
}

/// The limits on the inputs that the daemon fetches for one build of a deployer.
#[derive(Clone)]
pub struct ConfinedFetch {
    /// The node's client, acting on behalf of the deployer.
    pub registries: Registries,
    pub context_limits: ContextLimits,
}

impl Fetcher {
    /// Returns the settings for sources that the user of this process has named.
    pub fn for_user(warn: fn(&str)) -> Fetcher {
        Fetcher { temp_dir: std::env::temp_dir(), access: Access::USER, cancel: None, warn, confined: None }
    }

    /// Returns the client for registries and web servers. The node's client already knows the `insecure` registries.
    pub fn registries(&self, insecure: Vec<InsecureRegistry>) -> Registries {
        self.confined.as_ref().map_or_else(|| direct_client(insecure), |confined| confined.registries.clone())
    }

    /// Returns the quota for listing one more context.
    pub fn context_limits(&self) -> ContextLimits {
        self.confined.as_ref().map(|confined| confined.context_limits.clone()).unwrap_or_default()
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
        self.run(async { Ok(self.registries(Vec::new()).download(url, &spool).await?) })?;
        spool.rewind().map_err(Error::file("read", "the download"))?;
        Ok(spool)
    }
}
