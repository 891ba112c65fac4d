//! Resolves the Dockerfile and context of a build from a directory, standard input, a git repository or a URL.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use image::dockerfile::{Ignore, SIZE_LIMIT};
use image::layout::SCHEME;

use super::context::{Tree, ignore_rules, is_archive};
use super::exchange::Cache;
use super::job::{Dockerfile, in_lower_case, read_dockerfile};
use super::remote::{Remote, open};
use crate::error::{Error, Result};

/// The default Dockerfile name.
pub const DOCKERFILE: &str = "Dockerfile";

/// The Dockerfile and main context of a build.
#[derive(Debug)]
pub struct Sources {
    pub dockerfile: Dockerfile,
    /// The build context, or `None` if only a Dockerfile was given.
    pub tree: Option<Tree>,
    /// The reason why there is no build context.
    pub problem: Option<String>,
}

impl Sources {
    /// Uses a local directory as the context, applying its ignore rules.
    pub fn directory(root: &Path, dockerfile: Dockerfile) -> Result<Sources> {
        let ignore = ignore_rules(root, dockerfile.path.as_deref())?;
        Ok(Sources { dockerfile, tree: Some(Tree::directory(root, ignore)?), problem: None })
    }

    /// Resolves `context`, which is a local directory or a remote source. The Dockerfile is `text` if given, and
    /// otherwise the file `name` in the context.
    pub fn of(context: &str, name: &str, text: Option<Dockerfile>, keep_git_dir: bool) -> Result<Sources> {
        let Some(remote) = elsewhere(context)? else {
            let dockerfile = text.map_or_else(|| read_dockerfile(&Path::new(context).join(name)), Ok)?;
            return Sources::directory(Path::new(context), dockerfile);
        };
        match &remote {
            Remote::Repository(_) => Sources::archive(remote.fetch(keep_git_dir)?, name, text),
            Remote::File(url) => Sources::stream(open(url)?, name, text),
        }
    }

    /// Reads a stream that contains either a context archive or only a Dockerfile.
    pub fn stream(mut source: impl Read, file: &str, text: Option<Dockerfile>) -> Result<Sources> {
        let failed = |source| Error::Terminal { action: "read the build context", source };
        let mut head = Vec::new();
        source.by_ref().take(512).read_to_end(&mut head).map_err(failed)?;
        if is_archive(&head) {
            let tree = Tree::archive(std::io::Cursor::new(head).chain(source))?;
            return Sources::archive(tree, file, text);
        }
        if file != DOCKERFILE || text.is_some() {
            let what = format!("-f {file} with a Dockerfile as the build context");
            return Err(Error::Unsupported { what, instead: "use a directory or an archive as the context".into() });
        }
        source.take(SIZE_LIMIT as u64 + 1).read_to_end(&mut head).map_err(failed)?;
        let problem = "there is no build context: only a Dockerfile was given".to_owned();
        let dockerfile = Dockerfile { name: DOCKERFILE.into(), text: head, path: None };
        Ok(Sources { dockerfile, tree: None, problem: Some(problem) })
    }

    fn archive(tree: Tree, name: &str, text: Option<Dockerfile>) -> Result<Sources> {
        let dockerfile = match text {
            Some(text) => text,
            None => {
                let other = in_lower_case(Path::new(name));
                let text = match (tree.archived(name)?, other.as_deref().and_then(Path::to_str)) {
                    (None, Some(other)) => tree.archived(other)?,
                    (text, _) => text,
                };
                let text = text.ok_or_else(|| Error::Files(format!("the build context has no {name}")))?;
                Dockerfile { name: name.to_owned(), text, path: None }
            }
        };
        let rules = match tree.archived(&format!("{name}.dockerignore"))? {
            Some(own) => Some(own),
            None => tree.archived(".dockerignore")?,
        };
        let rules = String::from_utf8_lossy(&rules.unwrap_or_default()).into_owned();
        let ignore = Ignore::parse(&rules).map_err(|reason| Error::Files(format!(".dockerignore: {reason}")))?;
        Ok(Sources { dockerfile, tree: Some(tree.ignoring(&ignore)), problem: None })
    }
}

/// Parses `context` as a remote source. Returns `None` if it is a local path.
pub fn elsewhere(context: &str) -> Result<Option<Remote>> {
    if Path::new(context).is_dir() { Ok(None) } else { Remote::parse(context).transpose() }
}

/// Additional named build contexts (`--build-context`).
#[derive(Debug, Default)]
pub struct Contexts {
    /// The source to send to the daemon for each name: an image reference, or an empty string if the client serves the
    /// files.
    pub told: BTreeMap<String, String>,
    /// The contexts whose files the client serves.
    pub trees: BTreeMap<String, Tree>,
    /// The contexts that are OCI layouts.
    pub layouts: Vec<Cache>,
}

impl Contexts {
    /// Resolves `(name, source)` pairs. The daemon requests layouts by index, and their indexes start at `caches`, the
    /// number of cache sources.
    pub fn read<'a>(sources: impl IntoIterator<Item = (&'a str, &'a str)>, caches: usize) -> Result<Contexts> {
        let mut found = Contexts::default();
        for (name, source) in sources {
            let name = name.to_ascii_lowercase();
            let told = if let Some(place) = source.strip_prefix(SCHEME) {
                let number = caches + found.layouts.len();
                found.layouts.push(Cache::layout(place)?);
                format!("{SCHEME}{number}/{place}")
            } else if source.starts_with("docker-image://") {
                source.to_owned()
            } else {
                found.trees.insert(name.clone(), further(source)?);
                String::new()
            };
            found.told.insert(name, told);
        }
        Ok(found)
    }
}

/// Loads an additional context from a local directory or a remote source.
fn further(source: &str) -> Result<Tree> {
    match elsewhere(source)? {
        None if source.contains("://") => Err(Error::Unsupported {
            what: format!("the build context {source}"),
            instead: "use a directory, a git repository, an archive URL, docker-image:// or oci-layout://".into(),
        }),
        None => Tree::directory(Path::new(source), ignore_rules(Path::new(source), None)?),
        Some(remote @ Remote::Repository(_)) => remote.fetch(false),
        Some(Remote::File(url)) => Tree::archive(open(&url)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dockerfile_may_be_called_in_lower_case() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("dockerfile"), "FROM a\n").unwrap();
        let context = dir.path().to_str().unwrap();
        let archive = || Tree::gathered(dir.path()).unwrap();
        let found = [Sources::of(context, DOCKERFILE, None, false), Sources::archive(archive(), DOCKERFILE, None)];
        assert!(found.into_iter().all(|sources| sources.unwrap().dockerfile.text == b"FROM a\n"));
        assert!(Sources::of(context, "Other", None, false).is_err());
        assert!(Sources::archive(archive(), "Other", None).is_err());
    }
}
