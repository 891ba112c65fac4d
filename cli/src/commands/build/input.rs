//! Resolves the Dockerfile and context of a build from a directory, standard input, a git repository or a URL.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use builder::dockerfile::{IgnoreRules, SIZE_LIMIT};
use image::layout::SCHEME;

use super::context::{BuildContext, ignore_rules, is_archive};
use super::remote::{Remote, open};
use super::remote_cache::CacheLocation;
use super::session::{Dockerfile, lowercase_fallback, read_dockerfile};
use crate::error::{Error, Result};

/// The default Dockerfile name.
pub const DOCKERFILE: &str = "Dockerfile";

/// The Dockerfile and main context of a build.
#[derive(Debug)]
pub struct BuildSources {
    pub dockerfile: Dockerfile,
    /// The build context, or `None` if only a Dockerfile was given.
    pub context: Option<BuildContext>,
    /// The error to report if the Dockerfile needs a build context and `context` is `None`.
    pub no_context_reason: Option<String>,
}

impl BuildSources {
    /// Uses a local directory as the context, applying its ignore rules.
    pub fn from_directory(root: &Path, dockerfile: Dockerfile) -> Result<BuildSources> {
        let ignore = ignore_rules(root, dockerfile.path.as_deref())?;
        Ok(BuildSources {
            dockerfile,
            context: Some(BuildContext::from_directory(root, ignore)?),
            no_context_reason: None,
        })
    }

    /// Loads the Dockerfile and the build context from `context`, which is a local directory, a git repository or a
    /// URL.
    ///
    /// If `text` is given, it is used as the Dockerfile. Otherwise the file `name` is read from the context.
    pub fn resolve(context: &str, name: &str, text: Option<Dockerfile>, keep_git_dir: bool) -> Result<BuildSources> {
        let Some(remote) = parse_remote(context)? else {
            let dockerfile = text.map_or_else(|| read_dockerfile(&Path::new(context).join(name)), Ok)?;
            return BuildSources::from_directory(Path::new(context), dockerfile);
        };
        match &remote {
            Remote::Repository(_) => BuildSources::from_archive(remote.fetch(keep_git_dir)?, name, text),
            Remote::File(url) => BuildSources::from_reader(open(url)?, name, text),
        }
    }

    /// Reads a stream that contains either a context archive or only a Dockerfile. For an archive, the Dockerfile is
    /// `text` if given, and otherwise the entry named `file`.
    pub fn from_reader(mut source: impl Read, file: &str, text: Option<Dockerfile>) -> Result<BuildSources> {
        let failed = |source| Error::Terminal { action: "read the build context", source };
        let mut head = Vec::new();
        source.by_ref().take(512).read_to_end(&mut head).map_err(failed)?;
        if is_archive(&head) {
            let tree = BuildContext::from_archive(std::io::Cursor::new(head).chain(source))?;
            return BuildSources::from_archive(tree, file, text);
        }
        if file != DOCKERFILE || text.is_some() {
            let what = format!("-f {file} with a Dockerfile as the build context");
            return Err(Error::Unsupported { what, instead: "use a directory or an archive as the context".into() });
        }
        source.take(SIZE_LIMIT as u64 + 1).read_to_end(&mut head).map_err(failed)?;
        let problem = "there is no build context: only a Dockerfile was given".to_owned();
        let dockerfile = Dockerfile { name: DOCKERFILE.into(), text: head, path: None };
        Ok(BuildSources { dockerfile, context: None, no_context_reason: Some(problem) })
    }

    fn from_archive(tree: BuildContext, name: &str, text: Option<Dockerfile>) -> Result<BuildSources> {
        let dockerfile = match text {
            Some(text) => text,
            None => {
                let other = lowercase_fallback(Path::new(name));
                let text = match (tree.read_archive_file(name)?, other.as_deref().and_then(Path::to_str)) {
                    (None, Some(other)) => tree.read_archive_file(other)?,
                    (text, _) => text,
                };
                let text = text.ok_or_else(|| Error::Files(format!("the build context has no {name}")))?;
                Dockerfile { name: name.to_owned(), text, path: None }
            }
        };
        let rules = match tree.read_archive_file(&format!("{name}.dockerignore"))? {
            Some(specific) => Some(specific),
            None => tree.read_archive_file(".dockerignore")?,
        };
        let rules = String::from_utf8_lossy(&rules.unwrap_or_default()).into_owned();
        let ignore = IgnoreRules::parse(&rules).map_err(|reason| Error::Files(format!(".dockerignore: {reason}")))?;
        Ok(BuildSources { dockerfile, context: Some(tree.without_ignored(&ignore)), no_context_reason: None })
    }
}

/// Parses `context` as a remote source. Returns `None` if it is a local path.
pub fn parse_remote(context: &str) -> Result<Option<Remote>> {
    if Path::new(context).is_dir() { Ok(None) } else { Remote::parse(context).transpose() }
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
    pub fn read<'a>(sources: impl IntoIterator<Item = (&'a str, &'a str)>, caches: usize) -> Result<NamedContexts> {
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
                found.files.insert(name.clone(), load_named_context(source)?);
                String::new()
            };
            found.sources.insert(name, daemon_source);
        }
        Ok(found)
    }
}

/// Loads an additional context from a local directory or a remote source.
fn load_named_context(source: &str) -> Result<BuildContext> {
    match parse_remote(source)? {
        None if source.contains("://") => Err(Error::Unsupported {
            what: format!("the build context {source}"),
            instead: "use a directory, a git repository, an archive URL, docker-image:// or oci-layout://".into(),
        }),
        None => BuildContext::from_directory(Path::new(source), ignore_rules(Path::new(source), None)?),
        Some(remote @ Remote::Repository(_)) => remote.fetch(false),
        Some(Remote::File(url)) => BuildContext::from_archive(open(&url)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowercase_dockerfile_name_is_accepted() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("dockerfile"), "FROM a\n").unwrap();
        let context = dir.path().to_str().unwrap();
        let archive = || BuildContext::snapshot(dir.path()).unwrap();
        let found = [
            BuildSources::resolve(context, DOCKERFILE, None, false),
            BuildSources::from_archive(archive(), DOCKERFILE, None),
        ];
        assert!(found.into_iter().all(|sources| sources.unwrap().dockerfile.text == b"FROM a\n"));
        assert!(BuildSources::resolve(context, "Other", None, false).is_err());
        assert!(BuildSources::from_archive(archive(), "Other", None).is_err());
    }
}
