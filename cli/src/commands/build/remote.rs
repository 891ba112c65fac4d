//! Remote build sources: git repositories and HTTP URLs.
//!
//! The client fetches remote sources and sends them to the daemon like local files, because only the client has the
//! user's keys, proxies and network access.

use std::fs::{DirBuilder, remove_dir_all};
use std::io::{BufReader, ErrorKind, Read, Seek};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use builder::layer::{ContextEntry, ContextKind, TarFile};
use url::Url;

use super::context::{BuildContext, spool};
use crate::error::{Error, Result};
use crate::git::GitRef;
use crate::registry::{block_on, direct_client};
use crate::watchdog::{REMOVE_DIRECTORY, Watchdog};

/// A remote build source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remote {
    /// A git repository.
    Repository(GitRef),
    /// A file at an HTTP or HTTPS URL.
    File(Url),
}

impl Remote {
    /// Parses a git reference or an HTTP URL. Returns `None` if `text` is a local path.
    pub fn parse(text: &str) -> Option<Result<Remote>> {
        if let Some(repository) = GitRef::parse(text) {
            return Some(repository.map(Remote::Repository));
        }
        let is_web = text.starts_with("http://") || text.starts_with("https://");
        is_web.then(|| match Url::parse(text) {
            Ok(url) => Ok(Remote::File(url)),
            Err(error) => Err(Error::Files(format!("{}: {error}", builder::layer::redact_url(text)))),
        })
    }

    /// Returns the source's current version without downloading it.
    ///
    /// For a git repository, the version is a commit ID, and later fetches use that commit. For a URL, it is the
    /// version that the server reports, if any.
    pub fn pin(&mut self) -> Result<Option<String>> {
        match self {
            Remote::Repository(repository) => repository.pin().map(Some),
            Remote::File(url) => block_on(async { Ok(direct_client(Vec::new()).web_file(url).await?.version) }),
        }
    }

    /// Fetches the repository's files or the single file. `.git` is included only if `keep_git_dir` is set.
    pub fn fetch(&self, keep_git_dir: bool) -> Result<BuildContext> {
        match self {
            Remote::Repository(repository) => {
                let checkout = Checkout::new(repository, keep_git_dir)?;
                let root = checkout.root.join(repository.subpath());
                repository.check_contained(&checkout.root, &root)?;
                BuildContext::snapshot(&root)
            }
            Remote::File(url) => {
                let spool = spool()?;
                let file = block_on(async { Ok(direct_client(Vec::new()).download(url, &spool).await?) })?;
                let size = spool.metadata().map_err(file_error("read", "the download"))?.len();
                // As in BuildKit, a downloaded file is readable only by root unless `--chmod` is given.
                let entry = ContextEntry {
                    path: file.name.into_bytes(),
                    kind: ContextKind::File(size),
                    mode: 0o600,
                    uid: 0,
                    gid: 0,
                    mtime: file.modified.unwrap_or(0),
                    xattrs: Vec::new(),
                };
                Ok(BuildContext::Archive { spool, files: vec![TarFile { entry, offset: 0 }] })
            }
        }
    }
}

/// Downloads a URL to a temporary file and returns a reader for it.
pub fn open(url: &Url) -> Result<impl Read + use<>> {
    let mut spool = spool()?;
    block_on(async { Ok(direct_client(Vec::new()).download(url, &spool).await?) })?;
    spool.rewind().map_err(file_error("read", "the download"))?;
    Ok(BufReader::new(spool))
}

fn file_error(action: &'static str, what: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Error {
    let path = what.into();
    move |source| Error::File { action, path, source }
}

/// A temporary checkout of a commit. The directory is removed on drop or when the process exits.
struct Checkout {
    root: PathBuf,
    _watchdog: Watchdog,
}

impl Checkout {
    fn new(repository: &GitRef, keep_git_dir: bool) -> Result<Checkout> {
        let commit = repository.commit()?;
        let checkout = Checkout::create_dir()?;
        repository.check_out(&checkout.root, &commit)?;
        repository.check_out_submodules(&checkout.root)?;
        if !keep_git_dir {
            let git_dir = checkout.root.join(".git");
            remove_dir_all(&git_dir).map_err(file_error("remove", git_dir))?;
        }
        Ok(checkout)
    }

    /// Creates an empty temporary directory with mode 0700. An existing directory is never reused, because it may
    /// belong to another user.
    fn create_dir() -> Result<Checkout> {
        for number in 0.. {
            let root = std::env::temp_dir().join(format!("orca-{}-{number}", std::process::id()));
            match DirBuilder::new().mode(0o700).create(&root) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                created => {
                    let watchdog = created
                        .and_then(|()| Watchdog::new(REMOVE_DIRECTORY, &root))
                        .map_err(file_error("create", &root))?;
                    return Ok(Checkout { root, _watchdog: watchdog });
                }
            }
        }
        Err(Error::Files("cannot create a temporary directory for the git checkout: all names are in use".into()))
    }
}
