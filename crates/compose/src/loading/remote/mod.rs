//! Remote Compose files, from git repositories (`git`) and from registries (`-f
//! oci://NAME[:TAG|@DIGEST]`, also in `include` and `extends`).
//!
//! Fetched artifacts are stored in the user's cache, one directory per digest, and are used from there. Only tags are
//! resolved again on each use.

mod git;

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use compose_spec::Project;
use compose_spec::node::Node;
use compose_spec::publish::{rewrite_references, summarize};
use oci::Reference;
use parking_lot::Mutex;
use registry::artifact::{ArtifactLayer, ArtifactManifest};
use sys::git::GitRef;

use crate::error::{Error, Result};
use crate::frontend::Frontend;
use crate::settings;

/// The artifact type of a Compose application. This and the following media types and annotations are defined by Docker
/// Compose.
pub const PROJECT_ARTIFACT_TYPE: &str = "application/vnd.docker.compose.project";

/// The media type of the artifact's config before OCI 1.1.
pub const EMPTY_CONFIG_MEDIA_TYPE: &str = "application/vnd.docker.compose.config.empty.v1+json";

/// The media type of a Compose file.
pub const FILE_MEDIA_TYPE: &str = "application/vnd.docker.compose.file+yaml";

/// The media type of an env file.
pub const ENV_FILE_MEDIA_TYPE: &str = "application/vnd.docker.compose.envfile";

/// The annotation that holds a Compose file's name.
pub const FILE_NAME_ANNOTATION: &str = "com.docker.compose.file";

/// The annotation that holds an env file's name.
pub const ENV_FILE_NAME_ANNOTATION: &str = "com.docker.compose.envfile";

/// The annotation that marks a file as a target of `extends`.
pub const EXTENDS_ANNOTATION: &str = "com.docker.compose.extends";

/// The URL scheme of a Compose file in a registry.
const SCHEME: &str = "oci://";

/// The name of the cached file that holds all top-level Compose files of an application, each as one YAML document.
const MAIN_FILE: &str = "compose.yaml";

/// The maximum number of cached applications. The oldest are evicted first.
const MAX_CACHED: usize = 64;

/// The local path of each remote file that this command has fetched.
static FETCHED: LazyLock<Mutex<BTreeMap<String, PathBuf>>> = LazyLock::new(Mutex::default);

/// Fetches a remote Compose file and returns its local path. Returns `None` if `path` is already local.
pub fn fetch_if_remote(frontend: &dyn Frontend, path: &str) -> Option<Result<PathBuf>> {
    if let Some(name) = path.strip_prefix(SCHEME) {
        let enabled = settings::require_remotes("OCI", "COMPOSE_EXPERIMENTAL_OCI_REMOTE");
        let failed = file_error("run", Path::new("a network request"));
        let download = || registry::block_on(fetch(frontend, name)).map_err(failed)?;
        return Some(enabled.and_then(|()| fetch_once(path, download)));
    }

    if let Some(repository) = GitRef::parse(path) {
        return Some(
            repository
                .map_err(Error::from)
                .and_then(|repository| fetch_once(path, || git::fetch(frontend, &repository))),
        );
    }

    compose_spec::publish::is_remote(path).then(|| {
        Err(Error::Unsupported {
            what: format!("the Compose file {path}"),
            instead: "only oci:// references and git repositories (https://….git, ssh://…, git://…, git@HOST:…) can be fetched".into(),
        })
    })
}

/// Returns the addresses of the remote files that this command has fetched.
pub(crate) fn fetched() -> Vec<String> {
    FETCHED.lock().keys().cloned().collect()
}

/// Returns whether `file` is in the cache of remote Compose files. Symlinks such as `/proc/self/root` are resolved.
pub(crate) fn is_cached(file: &Path) -> bool {
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    cache_path("").is_ok_and(|cache| file.starts_with(&cache) || real(file).starts_with(real(&cache)))
}

/// Returns whether `path` is inside an artifact or a checkout that this command has fetched. Symlinks in `path` are not
/// followed.
pub(crate) fn is_fetched(path: &Path) -> bool {
    let Ok(cache) = cache_path("") else { return false };
    let known = FETCHED.lock();
    known.values().filter_map(|file| file.strip_prefix(&cache).ok()).any(|inside| {
        // The first two components are the source type and the digest or commit.
        let root = cache.join(inside.components().take(2).collect::<PathBuf>());
        path.starts_with(&root) || root.canonicalize().is_ok_and(|real| path.starts_with(real))
    })
}

/// Calls `fetch` the first time that `name` is requested, and returns the same path afterwards. This ensures that a
/// command sees one consistent version of a remote file.
fn fetch_once(name: &str, fetch: impl FnOnce() -> Result<PathBuf>) -> Result<PathBuf> {
    let mut known = FETCHED.lock();
    if let Some(path) = known.get(name) {
        return Ok(path.clone());
    }
    let path = fetch()?;
    known.insert(name.to_owned(), path.clone());
    Ok(path)
}

async fn fetch(frontend: &dyn Frontend, name: &str) -> Result<PathBuf> {
    let reference: Reference = name.parse().map_err(|error| Error::Registry(format!("{SCHEME}{name}: {error}")))?;
    let cache = cache_path("compose")?;
    create_private_dir(&cache)?;

    // The project name defaults to the repository name, unless the file sets one.
    let base = reference.path().rsplit('/').next().unwrap_or_default().to_owned();
    if let Some(digest) = reference.digest()
        && let Some(found) = cached_file(&cache.join(digest.hex()).join(&base))
    {
        return Ok(found);
    }

    let registries = registry::direct_client(Vec::new());
    let credentials = frontend.credentials(&reference)?;
    let (digest, manifest) = registries.artifact(&reference, credentials.as_ref(), PROJECT_ARTIFACT_TYPE).await?;
    check_artifact_type(name, &manifest)?;
    let digest_dir = cache.join(digest.hex());
    if let Some(found) = cached_file(&digest_dir.join(&base)) {
        return Ok(found);
    }

    let parts = registries.artifact_layers(&reference, credentials.as_ref(), &manifest).await?;
    let mut files = files(name, &parts)?;
    absolutize_paths(&mut files, &digest_dir.join(&base));
    store(&cache, &digest_dir, &base, &files)?;
    Ok(digest_dir.join(base).join(MAIN_FILE))
}

fn cached_file(directory: &Path) -> Option<PathBuf> {
    let path = directory.join(MAIN_FILE);
    path.is_file().then_some(path)
}

fn check_artifact_type(name: &str, manifest: &ArtifactManifest) -> Result<()> {
    let artifact_type = manifest.artifact_type.as_deref().unwrap_or(&manifest.config.media_type);
    if [PROJECT_ARTIFACT_TYPE, EMPTY_CONFIG_MEDIA_TYPE].contains(&artifact_type) {
        return Ok(());
    }
    Err(Error::Registry(format!("{SCHEME}{name} is not a Compose application: its artifact type is {artifact_type:?}")))
}

/// Converts an artifact's layers into file contents by name.
///
/// # Errors
/// Fails if a layer has an invalid file name or there is no Compose file.
fn files(name: &str, parts: &[ArtifactLayer]) -> Result<BTreeMap<String, Vec<u8>>> {
    let mut files: BTreeMap<String, Vec<u8>> = BTreeMap::new();
    for part in parts {
        let annotation = |key: &str| part.annotations.get(key).map(String::as_str).unwrap_or_default();
        let file = match part.media_type.as_str() {
            FILE_MEDIA_TYPE if part.annotations.contains_key(EXTENDS_ANNOTATION) => annotation(FILE_NAME_ANNOTATION),
            FILE_MEDIA_TYPE => MAIN_FILE,
            ENV_FILE_MEDIA_TYPE => annotation(ENV_FILE_NAME_ANNOTATION),
            _ => continue,
        };

        let is_plain = Path::new(file).file_name().is_some_and(|plain| plain == file) && file.len() < 256;
        // Only top-level Compose files may use the main file's name.
        let is_main = part.media_type == FILE_MEDIA_TYPE && !part.annotations.contains_key(EXTENDS_ANNOTATION);
        if !is_plain || (file == MAIN_FILE) != is_main {
            return Err(Error::Registry(format!("{SCHEME}{name}: invalid file name {file:?} in the artifact")));
        }

        let content = files.entry(file.to_owned()).or_default();
        if file == MAIN_FILE && !content.is_empty() {
            // Additional files become additional YAML documents, which the loader merges.
            content.extend_from_slice(b"\n---\n");
        } else {
            content.clear();
        }
        content.extend_from_slice(&part.content);
    }

    match files.contains_key(MAIN_FILE) {
        true => Ok(files),
        false => Err(Error::Registry(format!("{SCHEME}{name} has no Compose file"))),
    }
}

/// Rewrites references to bundled files as absolute paths, so that they resolve regardless of the project directory.
fn absolutize_paths(files: &mut BTreeMap<String, Vec<u8>>, directory: &Path) {
    let is_plain = |text: &str| text.chars().all(|c| c.is_alphanumeric() || "/._- +@".contains(c));
    let Some(directory) = directory.to_str().filter(|text| is_plain(text)) else { return };
    let Some(content) = files.get(MAIN_FILE) else { return };
    // Parse errors are reported when the project is loaded.
    let Ok(found) = summarize(MAIN_FILE, content) else { return };
    let named = found.env_files.iter().chain(&found.extends).filter(|named| files.contains_key(&named.path));
    let names: Vec<_> = named.map(|named| (named, format!("{directory}/{}", named.path))).collect();
    if let Ok(text) = rewrite_references(MAIN_FILE, &found.text, &names) {
        files.insert(MAIN_FILE.to_owned(), text.into_bytes());
    }
}

/// Returns the path of a subdirectory of Orca's directory in the user's cache.
pub fn cache_path(subdir: &str) -> Result<PathBuf> {
    let set = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = set("XDG_CACHE_HOME").or_else(|| Some(set("HOME")?.join(".cache")));
    let cache = cache.ok_or_else(|| {
        Error::Registry(
            "cannot locate the cache for remote Compose files: set XDG_CACHE_HOME or HOME to an absolute path".into(),
        )
    })?;

    // Resolve `..` here, because the loader also resolves it in the paths of fetched files, and `is_fetched` compares
    // those paths with this one.
    let has_parent = cache.components().any(|part| part == std::path::Component::ParentDir);
    let cache = if has_parent { cache.canonicalize().map_err(file_error("resolve", &cache))? } else { cache };
    Ok(cache.join("orca").join(subdir))
}

/// Creates a directory and its parents with mode 0700.
fn create_private_dir(directory: &Path) -> Result<()> {
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(directory);
    created.map_err(file_error("create", directory))
}

fn file_error(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::File { action, path, source }
}

/// Writes the files to a staging directory, then renames it into the cache atomically.
fn store(cache: &Path, digest_dir: &Path, base: &str, files: &BTreeMap<String, Vec<u8>>) -> Result<()> {
    evict_oldest(cache);
    let staging = cache.join(format!(".{}", std::process::id()));
    let _ = fs::remove_dir_all(&staging);
    create_private_dir(&staging)?;
    for (name, content) in files {
        let path = staging.join(name);
        let file = fs::File::options().write(true).create_new(true).mode(0o600).open(&path);
        file.and_then(|mut file| file.write_all(content)).map_err(file_error("write", &path))?;
    }

    create_private_dir(digest_dir)?;
    let destination = digest_dir.join(base);
    if let Err(error) = sys::fs::rename(&staging, &destination) {
        let _ = fs::remove_dir_all(&staging);
        // Another process may have stored the same artifact first.
        if cached_file(&destination).is_none() {
            return Err(file_error("write", &destination)(error));
        }
    }
    Ok(())
}

/// Evicts the oldest cached applications to make room for a new one. This is safe because [`check_paths`] keeps user
/// data out of the cache.
fn evict_oldest(cache: &Path) {
    let entries = fs::read_dir(cache).into_iter().flatten().flatten();
    let mut entries: Vec<_> =
        entries.filter_map(|entry| Some((entry.metadata().ok()?.modified().ok()?, entry.path()))).collect();
    entries.sort();
    for (_, path) in entries.iter().take(entries.len().saturating_sub(MAX_CACHED - 1)) {
        let _ = fs::remove_dir_all(path);
    }
}

/// Rejects a project whose bind mounts, watch paths or build contexts point into the cache. This happens when a
/// published Compose file has a relative path to a file that exists only on the publisher's machine.
pub fn check_paths(project: &Project) -> Result<()> {
    let Ok(cache) = cache_path("compose") else { return Ok(()) };
    for service in project.services() {
        let text = |node: &Node, key: &str| node.get(key).and_then(Node::as_str).map(PathBuf::from);
        let binds = service.list(&["volumes"]).iter();
        let binds = binds.filter(|mount| mount.get("type").and_then(Node::as_str) == Some("bind"));
        let binds = binds.filter_map(|mount| text(mount, "source"));
        let watched = service.list(&[service.develop_key(), "watch"]).iter().filter_map(|item| text(item, "path"));
        let context = service.node.get("build").and_then(|build| text(build, "context"));

        if let Some(path) = binds.chain(watched).chain(context).find(|path| path.starts_with(&cache)) {
            let inside: PathBuf = path.strip_prefix(&cache).unwrap_or(&path).components().skip(2).collect();
            return Err(Error::Compose(format!(
                "service {:?} of a published application needs ./{}, which was not published: use --project-directory to select a local directory that contains it",
                service.name,
                inside.display()
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(kind: &str, annotations: &[(&str, &str)], content: &str) -> ArtifactLayer {
        let annotations = annotations.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        ArtifactLayer { media_type: kind.into(), annotations, content: content.into() }
    }

    #[test]
    fn artifact_layers_become_files_with_validated_names() {
        let extended = |name: &'static str| {
            part(FILE_MEDIA_TYPE, &[(FILE_NAME_ANNOTATION, name), (EXTENDS_ANNOTATION, "true")], "b")
        };
        let main = part(
            FILE_MEDIA_TYPE,
            &[(FILE_NAME_ANNOTATION, "a.yml")],
            "services: {a: {env_file: x.env, extends: {service: b, file: b.yaml}}}",
        );

        let parts = [
            main.clone(),
            part(FILE_MEDIA_TYPE, &[(FILE_NAME_ANNOTATION, "override.yml")], "name: n"),
            extended("b.yaml"),
            part(ENV_FILE_MEDIA_TYPE, &[(ENV_FILE_NAME_ANNOTATION, "x.env")], "A=1"),
            part("something/else", &[], "never written"),
        ];

        let mut found = files("host/x", &parts).unwrap();
        assert_eq!(found.keys().collect::<Vec<_>>(), ["b.yaml", MAIN_FILE, "x.env"]);
        absolutize_paths(&mut found, Path::new("/cache/x"));
        let text = String::from_utf8(found[MAIN_FILE].clone()).unwrap();
        assert!(text.contains("env_file: /cache/x/x.env, extends: {service: b, file: /cache/x/b.yaml}"), "{text}");
        assert!(text.ends_with("\n---\nname: n"), "{text}");

        let long = "x".repeat(300);
        for name in ["", ".", "..", "../x", "/x", "a/b", "x/", MAIN_FILE, long.leak()] {
            assert!(files("host/x", &[main.clone(), extended(name)]).is_err(), "{name}");
            assert!(
                files("host/x", &[main.clone(), part(ENV_FILE_MEDIA_TYPE, &[(ENV_FILE_NAME_ANNOTATION, name)], "")])
                    .is_err(),
                "{name}"
            );
        }
        assert!(files("host/x", &[]).unwrap_err().to_string().contains("no Compose file"));
    }
}
