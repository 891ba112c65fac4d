//! Resolves the Dockerfile and context of a build from a directory, standard input, a git repository or a URL.

use std::collections::BTreeMap;
use std::path::Path;

use build_client::{BuildContext, BuildSources, Dockerfile, Fetcher, Remote, ignore_rules, lowercase_fallback};
use image_io::layout::SCHEME;

use super::remote_cache::CacheLocation;
use crate::error::{Error, Result};
use crate::output::options::warn;

/// Reads a Dockerfile, falling back to `dockerfile` if `Dockerfile` does not exist.
pub fn read_dockerfile(path: &Path) -> Result<Dockerfile> {
    let other = lowercase_fallback(path).filter(|other| !path.exists() && other.exists());
    let path = other.as_deref().unwrap_or(path);
    let limit = build_client::DOCKERFILE_SIZE_LIMIT as u64;
    let read = std::fs::File::open(path).and_then(|file| model::input::read(file, limit));
    let text = read.map_err(|source| Error::File { action: "read the Dockerfile", path: path.into(), source })?;
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    Ok(Dockerfile { name, text, path: Some(path.to_path_buf()) })
}

/// Loads the Dockerfile and the build context from `context`, which is a local directory, a git repository or a URL.
///
/// If `text` is given, it is used as the Dockerfile. Otherwise the file `name` is read from the context.
pub fn resolve_sources(
    context: &str,
    name: &str,
    text: Option<Dockerfile>,
    keep_git_dir: bool,
    fetcher: &Fetcher,
) -> Result<BuildSources> {
    let Some(remote) = parse_remote(context)? else {
        let dockerfile = text.map_or_else(|| read_dockerfile(&Path::new(context).join(name)), Ok)?;
        return Ok(BuildSources::from_directory(Path::new(context), dockerfile)?);
    };
    Ok(BuildSources::from_remote(&remote, name, text, keep_git_dir, fetcher)?)
}

/// Parses `context` as a remote source. Returns `None` if it is a local path.
pub fn parse_remote(context: &str) -> Result<Option<Remote>> {
    if Path::new(context).is_dir() {
        Ok(None)
    } else {
        Ok(Remote::parse(context, &Fetcher::for_user(warn)).transpose()?)
    }
}

/// Additional named build contexts (`--build-context`).
#[derive(Debug, Default)]
pub struct NamedContexts {
    /// Maps each context name to the source that is sent to the daemon: an image or OCI layout reference, or an empty
    /// string if the client sends the files itself.
    pub sources: BTreeMap<String, String>,
    /// The contexts whose files the client sends to the daemon on request, by name.
    pub files: BTreeMap<String, BuildContext>,
    /// The contexts that are OCI layouts.
    pub layouts: Vec<CacheLocation>,
}

impl NamedContexts {
    /// Loads the contexts given as `(name, source)` pairs.
    ///
    /// `caches` is the number of `--cache-from` sources. The daemon requests caches and OCI layouts by index in one
    /// shared list, so the first layout gets the index `caches`.
    pub fn read<'a>(
        sources: impl IntoIterator<Item = (&'a str, &'a str)>,
        caches: usize,
        fetcher: &Fetcher,
    ) -> Result<NamedContexts> {
        let mut found = NamedContexts::default();
        for (name, source) in sources {
            let name = name.to_ascii_lowercase();
            let daemon_source = if let Some(location) = source.strip_prefix(SCHEME) {
                let number = caches + found.layouts.len();
                found.layouts.push(CacheLocation::from_oci_layout(location)?);
                format!("{SCHEME}{number}/{location}")
            } else if source.starts_with("docker-image://") {
                source.to_owned()
            } else {
                found.files.insert(name.clone(), load_named_context(source, fetcher)?);
                String::new()
            };
            found.sources.insert(name, daemon_source);
        }
        Ok(found)
    }
}

/// Loads an additional context from a local directory or a remote source.
fn load_named_context(source: &str, fetcher: &Fetcher) -> Result<BuildContext> {
    match parse_remote(source)? {
        None if source.contains("://") => Err(Error::Unsupported {
            what: format!("the build context {source}"),
            instead: "use a directory, a git repository, an archive URL, docker-image:// or oci-layout://".into(),
        }),
        None => Ok(BuildContext::from_directory(Path::new(source), ignore_rules(Path::new(source), None)?)?),
        Some(remote) => Ok(remote.fetch_tree(fetcher)?),
    }
}

#[cfg(test)]
mod tests {
    use build_client::DOCKERFILE;

    use super::*;

    #[test]
    fn lowercase_dockerfile_name_is_accepted() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("dockerfile"), "FROM a\n").unwrap();
        let context = dir.path().to_str().unwrap();
        let archive = || BuildContext::snapshot(dir.path(), dir.path()).unwrap();
        let found = [
            resolve_sources(context, DOCKERFILE, None, false, &Fetcher::for_user(warn)),
            BuildSources::from_archive(archive(), DOCKERFILE, None).map_err(Error::from),
        ];
        assert!(found.into_iter().all(|sources| sources.unwrap().dockerfile.text == b"FROM a\n"));
        assert!(resolve_sources(context, "Other", None, false, &Fetcher::for_user(warn)).is_err());
        assert!(BuildSources::from_archive(archive(), "Other", None).is_err());
    }
}
