//! Remote build sources: git repositories and HTTP URLs.
//!
//! The client fetches remote sources and sends them to the daemon like local files, because only the client has the
//! user's keys, proxies and network access.

use std::fs::{DirBuilder, remove_dir_all};
use std::io::{BufReader, ErrorKind, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use sys::git::GitRef;
use sys::redact::redact_url;
use sys::watchdog::{REMOVE_DIRECTORY, Watchdog};
use url::Url;

use super::archive::TarFile;
use super::context::BuildContext;
use super::entry::{ContextEntry, ContextKind};
use super::error::{Error, Result};
use super::fetcher::Fetcher;
use super::spool::spool;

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
    pub fn parse(text: &str, fetcher: &Fetcher) -> Option<Result<Remote>> {
        if let Some(repository) = GitRef::parse(text) {
            // git makes its own connections, to addresses that the daemon cannot check.
            if fetcher.confined.is_some() {
                return Some(Err(Error::Unsupported {
                    what: format!("the git source {} in a deployer's Docker build", redact_url(text)),
                    instead: "clone it first, or use `orca build URL`, which fetches it on the client".into(),
                }));
            }

            let repository = repository.and_then(|found| found.with_access(fetcher.access));
            return Some(repository.map(Remote::Repository).map_err(Error::from));
        }
        let is_web = text.starts_with("http://") || text.starts_with("https://");
        is_web.then(|| match Url::parse(text) {
            Ok(url) => Ok(Remote::File(url)),
            Err(error) => Err(Error::Input(format!("{}: {error}", redact_url(text)))),
        })
    }

    /// Like [`Remote::parse`], but a local path is an error.
    pub fn require(text: &str, fetcher: &Fetcher) -> Result<Remote> {
        let local = || format!("cannot fetch {}: not a git repository or an HTTP URL", redact_url(text));
        Remote::parse(text, fetcher).unwrap_or_else(|| Err(Error::Input(local())))
    }

    /// Returns the source's current version without downloading it.
    ///
    /// For a git repository, the version is a commit ID, and later fetches use that commit. For a URL, it is the
    /// version that the server reports, if any.
    pub fn pin(&mut self, fetcher: &Fetcher) -> Result<Option<String>> {
        match self {
            Remote::Repository(repository) => {
                *repository = fetcher.authorize(repository)?;
                Ok(Some(repository.pin(fetcher.warn)?))
            }
            Remote::File(url) => {
                let header = fetcher.authorization(url)?;
                fetcher
                    .run(async { Ok(fetcher.registries(Vec::new()).web_file(url, header.as_deref()).await?.version) })
            }
        }
    }

    /// Fetches a named context. A download is unpacked if it is an archive.
    pub fn fetch_tree(&self, fetcher: &Fetcher) -> Result<BuildContext> {
        let fetched = self.fetch(false, fetcher)?;
        let mut head = Vec::new();
        if matches!(self, Remote::File(_)) {
            fetched.open(0)?.take(512).read_to_end(&mut head).map_err(Error::file("read", "the download"))?;
        }
        if !image_io::archive::is_archive(&head) {
            return Ok(fetched);
        }
        BuildContext::from_archive(BufReader::new(fetched.open(0)?), fetcher)
    }

    /// Fetches the repository's files or the single file. `.git` is included only if `keep_git_dir` is set.
    pub fn fetch(&self, keep_git_dir: bool, fetcher: &Fetcher) -> Result<BuildContext> {
        match self {
            Remote::Repository(repository) => {
                let checkout = Checkout::new(&fetcher.authorize(repository)?, keep_git_dir, fetcher)?;
                let root = checkout.root.join(repository.subpath());
                repository.check_contained(&checkout.root, &root)?;
                BuildContext::snapshot(&root, &fetcher.temp_dir)
            }
            Remote::File(url) => {
                let spool = spool(&fetcher.temp_dir)?;
                let header = fetcher.authorization(url)?;
                let file = fetcher.run(async {
                    Ok(fetcher.registries(Vec::new()).download(url, header.as_deref(), &spool).await?)
                })?;
                let size = spool.metadata().map_err(Error::file("read", "the download"))?.len();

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

/// A temporary checkout of a commit. The directory is removed on drop or when the process exits.
struct Checkout {
    root: PathBuf,
    _watchdog: Watchdog,
}

impl Checkout {
    fn new(repository: &GitRef, keep_git_dir: bool, fetcher: &Fetcher) -> Result<Checkout> {
        let commit = repository.commit(fetcher.warn)?;
        let checkout = Checkout::create_dir(&fetcher.temp_dir)?;
        repository.check_out(&checkout.root, &commit)?;
        repository.check_out_submodules(&checkout.root)?;
        if !keep_git_dir {
            let git_dir = checkout.root.join(".git");
            remove_dir_all(&git_dir).map_err(Error::file("remove", git_dir))?;
        }
        Ok(checkout)
    }

    /// Creates an empty temporary directory with mode 0700. An existing directory is never reused, because it may
    /// belong to another user.
    fn create_dir(temp_dir: &Path) -> Result<Checkout> {
        for number in 0.. {
            let root = temp_dir.join(format!("orca-{}-{number}", std::process::id()));
            match DirBuilder::new().mode(0o700).create(&root) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                created => {
                    let watchdog = created
                        .and_then(|()| Watchdog::new(REMOVE_DIRECTORY, &root))
                        .map_err(Error::file("create", &root))?;
                    return Ok(Checkout { root, _watchdog: watchdog });
                }
            }
        }
        Err(Error::Input("cannot create a temporary directory for the git checkout: all names are in use".into()))
    }
}
