//! Assembles a project's files into an OCI artifact, and pushes it to a registry.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};

use client::clock;
use compose_spec::publish::{FileReference, FileSummary, rewrite_references, summarize};
use oci::Digest;
use oci::manifest::{Descriptor, MEDIA_INDEX};
use registry::artifact::{ArtifactLayer, ArtifactType, NewArtifact};
use registry::{Document, Registries, RemoteRef};
use serde_json::json;

use super::secret_scan::find_secrets;
use crate::error::{Error, Result};
use crate::project::LoadedProject;
use crate::remote::{
    EMPTY_CONFIG_MEDIA_TYPE, ENV_FILE_MEDIA_TYPE, ENV_FILE_NAME_ANNOTATION, EXTENDS_ANNOTATION, FILE_MEDIA_TYPE,
    FILE_NAME_ANNOTATION, PROJECT_ARTIFACT_TYPE,
};

/// The maximum size of a published file, in bytes.
const FILE_MAX: u64 = 4 << 20;

/// The annotation that records the version of the publishing tool.
const VERSION_ANNOTATION: &str = "com.docker.compose.version";

/// The maximum number of suspected secrets to list.
const MAX_SECRETS_SHOWN: usize = 20;

/// A Compose file to publish.
struct SourceFile {
    path: PathBuf,
    /// The base directory for the file's relative paths.
    base: PathBuf,
    contents: FileSummary,
    /// The name under which the file is published if it is the target of an `extends`, or `None` for a top-level file.
    extended_as: Option<String>,
}

/// The files to publish.
#[derive(Default)]
pub struct Bundle {
    sources: Vec<SourceFile>,
    /// Maps the local path of each env file to its published name.
    env_files: BTreeMap<PathBuf, String>,
}

/// Pushes the application. Without an `oci_version`, falls back to OCI 1.0 if the registry needs it.
pub async fn push_artifact(
    registries: &Registries,
    to: &RemoteRef,
    layers: &[ArtifactLayer],
    oci_version: Option<&str>,
) -> Result<Descriptor> {
    let created = [("org.opencontainers.image.created".to_owned(), clock::now().to_rfc3339())];
    let mut artifact = NewArtifact {
        artifact_type: ArtifactType::Artifact(PROJECT_ARTIFACT_TYPE),
        layers,
        annotations: created.into_iter().collect(),
    };
    if oci_version == Some("1.0") {
        artifact.artifact_type = ArtifactType::Config(EMPTY_CONFIG_MEDIA_TYPE);
    }

    let RemoteRef { reference, credentials } = to;
    let pushed = match registries.push_artifact(reference, credentials.as_ref(), &artifact).await {
        // A registry that does not support OCI 1.1 artifacts rejects the manifest.
        Err(error) if oci_version.is_none() && error.is_rejection() => {
            artifact.artifact_type = ArtifactType::Config(EMPTY_CONFIG_MEDIA_TYPE);
            registries.push_artifact(reference, credentials.as_ref(), &artifact).await?
        }
        pushed => pushed?,
    };
    Ok(pushed)
}

/// Pushes an OCI index that lists the service images. Its `subject` field refers to the application's manifest.
pub async fn put_index(
    registries: &Registries,
    manifests: &[Descriptor],
    to: &RemoteRef,
    application: &Descriptor,
) -> Result<()> {
    let index = json!({
        "schemaVersion": 2,
        "mediaType": MEDIA_INDEX,
        "manifests": manifests,
        "subject": application,
        "annotations": { (VERSION_ANNOTATION): env!("CARGO_PKG_VERSION") },
    });

    let bytes = index.to_string().into_bytes();
    let descriptor = Descriptor::new(MEDIA_INDEX, Digest::sha256(&bytes), bytes.len() as u64);
    let name = to.reference.at_digest(descriptor.digest);
    let place = RemoteRef { reference: name, credentials: to.credentials.clone() };
    Ok(registries.put_manifest(&place, &Document { bytes, descriptor }).await?)
}

impl Bundle {
    /// Collects the project's Compose files and the files that they refer to through `extends` and `env_file`.
    pub fn collect(loaded: &LoadedProject) -> Result<Self> {
        let directory = &loaded.project.directory;
        let mut bundle = Self::default();
        let main = loaded.project.files.iter().map(|file| (PathBuf::from(file), directory.clone(), None));
        let mut todo: VecDeque<(PathBuf, PathBuf, Option<String>)> = main.collect();
        while let Some((path, base, extended_as)) = todo.pop_front() {
            if bundle.sources.iter().any(|source| source.path == path && source.extended_as == extended_as) {
                continue;
            }

            let source = SourceFile::read(path, base, extended_as)?;
            for named in &source.contents.extends {
                let path = source.base.join(&named.path);
                // Paths in an extended file are relative to that file's directory.
                let own = path.parent().unwrap_or(Path::new("/")).to_owned();
                let name = hashed_name(&path, "yaml");
                todo.push_back((path, own, Some(name)));
            }

            for path in source.contents.env_files.iter().map(|named| source.base.join(&named.path)) {
                let name = hashed_name(&path, "env");
                bundle.env_files.insert(path, name);
            }
            bundle.sources.push(source);
        }
        Ok(bundle)
    }

    /// Returns the artifact's layers, starting with the top-level Compose files in order.
    pub fn parts(&self, with_env: bool) -> Result<Vec<ArtifactLayer>> {
        let mut parts = Vec::new();
        for source in &self.sources {
            let own = &source.contents;
            let name = |named: &FileReference, extension| hashed_name(&source.base.join(&named.path), extension);
            let env_files = own.env_files.iter().map(|named| (named, name(named, "env")));
            let extends = own.extends.iter().map(|named| (named, name(named, "yaml")));
            let names: Vec<(&FileReference, String)> = env_files.chain(extends).collect();
            let display_path = source.path.display().to_string();
            let text = rewrite_references(&display_path, &source.contents.text, &names)?;
            let base = source.path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let mut part = compose_file(source.extended_as.as_deref().unwrap_or(&base), text);
            if source.extended_as.is_some() {
                part.annotations.insert(EXTENDS_ANNOTATION.into(), "true".into());
            }
            parts.push(part);
        }

        for (path, name) in self.env_files.iter().filter(|_| with_env) {
            // An optional env file may be missing.
            if let Some(content) = read(path)? {
                let annotations =
                    [(ENV_FILE_NAME_ANNOTATION, name.as_str()), (VERSION_ANNOTATION, env!("CARGO_PKG_VERSION"))];
                parts.push(ArtifactLayer {
                    media_type: ENV_FILE_MEDIA_TYPE.into(),
                    annotations: to_string_map(annotations),
                    content,
                });
            }
        }
        Ok(parts)
    }
}

impl SourceFile {
    fn read(path: PathBuf, base: PathBuf, extended_as: Option<String>) -> Result<Self> {
        if path.as_os_str() == "-" {
            return Err(Error::Unsupported {
                what: "publishing a Compose file from standard input".into(),
                instead: "save it to a file first".into(),
            });
        }

        let missing = || std::io::Error::from(std::io::ErrorKind::NotFound);
        let failed = |source| Error::File { action: "read", path: path.clone(), source };
        let bytes = read(&path)?.ok_or_else(|| failed(missing()))?;
        let contents = summarize(&path.display().to_string(), &bytes)?;

        if let Some(include) = contents.includes.first() {
            return Err(Error::Unsupported {
                what: format!("publishing {}, which includes the local file {include}", path.display()),
                instead: "publish the included file first, and include it as oci://…".into(),
            });
        }

        let mut named = contents.env_files.iter().chain(&contents.extends);
        if let Some(named) = named.find(|named| named.path.contains('$')) {
            return Err(Error::Unsupported {
                what: format!(
                    "publishing {}, in which service {:?} refers to the file {}",
                    path.display(),
                    named.service,
                    named.path
                ),
                instead: "write the path without variables".into(),
            });
        }
        Ok(Self { path, base, contents, extended_as })
    }
}

/// Returns the published name of a file: a hash of its path, so that local paths are not disclosed.
fn hashed_name(path: &Path, extension: &str) -> String {
    format!("{}.{extension}", Digest::sha256(path.as_os_str().as_encoded_bytes()).hex())
}

/// Returns the layer for a Compose file.
pub fn compose_file(name: &str, text: String) -> ArtifactLayer {
    let annotations = [(FILE_NAME_ANNOTATION, name), (VERSION_ANNOTATION, env!("CARGO_PKG_VERSION"))];
    ArtifactLayer {
        media_type: FILE_MEDIA_TYPE.into(),
        annotations: to_string_map(annotations),
        content: text.into_bytes(),
    }
}

fn to_string_map<const N: usize>(entries: [(&str, &str); N]) -> BTreeMap<String, String> {
    entries.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn read(path: &Path) -> Result<Option<Vec<u8>>> {
    let failed = |source| Error::File { action: "read", path: path.to_owned(), source };
    let file = match std::fs::File::open(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        file => file.map_err(failed)?,
    };
    model::input::read(file, FILE_MAX).map(Some).map_err(failed)
}

/// Fails if a service has a `build` section but no `image` name, because users of the published project could not run
/// it.
pub fn require_image_names(loaded: &LoadedProject) -> Result<()> {
    let services = loaded.project.services().filter(|service| service.image().is_none());
    let built = services.filter(|service| service.node.get("build").is_some());
    let names: Vec<&str> = built.map(|service| service.name).collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(Error::Compose(format!(
        "services {} have a build section and no image: set `image` on each to the name to push it as",
        names.join(", ")
    )))
}

/// Returns the kinds of sensitive data that publishing would disclose, each with its occurrences.
pub fn sensitive_data(
    loaded: &LoadedProject,
    bundle: &Bundle,
    with_env: bool,
) -> Result<Vec<(&'static str, Vec<String>)>> {
    let mut questions = Vec::new();
    let variables = variable_warnings(bundle);
    if !with_env && !variables.is_empty() {
        questions.push(("these declarations (env files are included only with --with-env)", variables));
    }

    let configs = bundle.sources.iter().flat_map(|source| &source.contents.inline_configs);
    let configs: Vec<String> = configs.map(|config| format!("config {config:?}")).collect();
    if !configs.is_empty() {
        questions.push(("the inline content of these configs", configs));
    }

    let binds = bind_mount_warnings(loaded);
    if !binds.is_empty() {
        questions.push(("these bind mount paths (but not their contents)", binds));
    }

    let secrets = secret_warnings(bundle, with_env)?;
    if !secrets.is_empty() {
        questions.push(("possible secrets", secrets));
    }

    Ok(questions)
}

fn variable_warnings(bundle: &Bundle) -> Vec<String> {
    let mut lines = Vec::new();
    for FileSummary { env_files, services_with_env, .. } in bundle.sources.iter().map(|source| &source.contents) {
        lines.extend(
            env_files.iter().map(|named| format!("service {:?} has the env_file {}", named.service, named.path)),
        );
        lines.extend(services_with_env.iter().map(|service| format!("service {service:?} may set a secret variable")));
    }
    lines
}

fn bind_mount_warnings(loaded: &LoadedProject) -> Vec<String> {
    let mut lines = Vec::new();
    for service in loaded.project.services() {
        let text = |mount: &compose_spec::node::Node, key: &str| mount.get(key).and_then(|node| node.scalar_text());
        let binds = service.list(&["volumes"]).iter().filter(|mount| text(mount, "type").as_deref() == Some("bind"));
        let line = |mount| Some(format!("service {:?}: {}", service.name, text(mount, "source")?));
        lines.extend(binds.filter_map(line));
    }
    lines
}

fn secret_warnings(bundle: &Bundle, with_env: bool) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    let mut scan = |path: &Path, text: &str| {
        let found = find_secrets(text).into_iter();
        lines.extend(found.map(|(line, what)| format!("{}:{line}: {what}", path.display())));
    };
    for source in &bundle.sources {
        scan(&source.path, &source.contents.text);
    }

    for path in bundle.env_files.keys().filter(|_| with_env) {
        let bytes = read(path)?.unwrap_or_default();
        let text = model::text::Lossy::decode(&bytes).map(|lossy| lossy.text);
        scan(path, &text.map_err(|error| Error::Compose(format!("{}: {error}", path.display())))?);
    }

    if lines.len() > MAX_SECRETS_SHOWN {
        let more = lines.len() - MAX_SECRETS_SHOWN;
        lines.truncate(MAX_SECRETS_SHOWN);
        lines.push(format!("and {more} more"));
    }
    Ok(lines)
}
