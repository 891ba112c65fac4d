//! Finds the Dockerfile and the main context of a build in a directory, a stream, a git repository or at a URL.

use std::collections::BTreeMap;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use model::dockerignore::IgnoreRules;

use super::DOCKERFILE_SIZE_LIMIT;
use super::context::{BuildContext, ignore_rules};
use super::error::{Error, Result};
use super::fetcher::Fetcher;
use super::remote::Remote;

/// The default Dockerfile name.
pub const DOCKERFILE: &str = "Dockerfile";

/// A loaded Dockerfile.
#[derive(Debug, Clone)]
pub struct Dockerfile {
    /// The name to use in messages.
    pub name: String,
    pub text: Vec<u8>,
    /// The path, if the Dockerfile was read from a local file.
    pub path: Option<PathBuf>,
}

impl Dockerfile {
    /// Reads the Dockerfile `name` from an archive, if it is there.
    pub fn find(tree: &BuildContext, name: &str) -> Result<Option<Dockerfile>> {
        let other = lowercase_fallback(Path::new(name));
        let text = match (tree.read_archive_file(name)?, other.as_deref().and_then(Path::to_str)) {
            (None, Some(other)) => tree.read_archive_file(other)?,
            (text, _) => text,
        };
        Ok(text.map(|text| Dockerfile { name: name.to_owned(), text, path: None }))
    }
}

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

    /// Fetches a remote context. The Dockerfile is `text` if given, and otherwise the file `name` in the context.
    pub fn from_remote(
        remote: &Remote,
        name: &str,
        text: Option<Dockerfile>,
        keep_git_dir: bool,
        fetcher: &Fetcher,
    ) -> Result<BuildSources> {
        match remote {
            Remote::Repository(_) => BuildSources::from_archive(remote.fetch(keep_git_dir, fetcher)?, name, text),
            Remote::File(url) => BuildSources::from_reader(BufReader::new(fetcher.download(url)?), name, text, fetcher),
        }
    }

    /// Reads a stream that contains either a context archive or only a Dockerfile. For an archive, the Dockerfile is
    /// `text` if given, and otherwise the entry named `file`.
    pub fn from_reader(
        mut source: impl Read,
        file: &str,
        text: Option<Dockerfile>,
        fetcher: &Fetcher,
    ) -> Result<BuildSources> {
        let failed = |source| Error::file("read", "the build context")(source);
        let mut head = Vec::new();
        source.by_ref().take(512).read_to_end(&mut head).map_err(failed)?;
        if image_io::archive::is_archive(&head) {
            let tree = BuildContext::from_archive(std::io::Cursor::new(head).chain(source), fetcher)?;
            return BuildSources::from_archive(tree, file, text);
        }

        if file != DOCKERFILE || text.is_some() {
            let what = format!("-f {file} with a Dockerfile as the build context");
            return Err(Error::Unsupported { what, instead: "use a directory or an archive as the context".into() });
        }

        let text = model::input::read(head.as_slice().chain(source), DOCKERFILE_SIZE_LIMIT as u64);
        let text = text.map_err(Error::file("read", "the Dockerfile"))?;
        let problem = "there is no build context: only a Dockerfile was given".to_owned();
        let dockerfile = Dockerfile { name: DOCKERFILE.into(), text, path: None };
        Ok(BuildSources { dockerfile, context: None, no_context_reason: Some(problem) })
    }

    /// Uses an archive as the context, applying its ignore rules. The Dockerfile is `text` or the entry `name`.
    pub fn from_archive(tree: BuildContext, name: &str, text: Option<Dockerfile>) -> Result<BuildSources> {
        let dockerfile = match text {
            Some(text) => text,
            None => Dockerfile::find(&tree, name)?
                .ok_or_else(|| Error::Input(format!("the build context has no {name}")))?,
        };
        let ignore = archive_ignore_rules(&tree, name)?;
        Ok(BuildSources { dockerfile, context: Some(tree.without_ignored(&ignore)), no_context_reason: None })
    }
}

/// Reads the ignore rules that apply to the Dockerfile `name` from an archive.
pub fn archive_ignore_rules(tree: &BuildContext, name: &str) -> Result<IgnoreRules> {
    for file in [format!("{name}.dockerignore"), ".dockerignore".to_owned()] {
        let Some(bytes) = tree.read_archive_file(&file)? else { continue };
        let text = model::text::decode_commented(&bytes).map_err(|error| Error::Input(format!("{file}: {error}")))?;
        return IgnoreRules::parse(&text).map_err(|reason| Error::Input(format!("{file}: {reason}")));
    }
    Ok(IgnoreRules::default())
}

/// Returns `path` with the file name changed from `Dockerfile` to `dockerfile`, or `None` for any other file name.
/// Docker accepts both spellings.
pub fn lowercase_fallback(path: &Path) -> Option<PathBuf> {
    path.ends_with(DOCKERFILE).then(|| path.with_file_name(DOCKERFILE.to_ascii_lowercase()))
}

/// Returns whether BuildKit's `BUILDKIT_CONTEXT_KEEP_GIT_DIR` argument requests keeping `.git` in the context.
pub fn keeps_git_dir(args: &BTreeMap<String, String>) -> bool {
    args.get("BUILDKIT_CONTEXT_KEEP_GIT_DIR").is_some_and(|value| matches!(value.as_str(), "1" | "true"))
}
