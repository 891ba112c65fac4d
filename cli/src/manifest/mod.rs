//! `orca manifest create|annotate|inspect|push|rm`: manages multi-platform images in registries. The CLI contacts the
//! registries directly and pulls nothing to the node.

mod list;
mod store;

use ::registry::{CopyEndpoint, Document, InsecureRegistry, Registries, RemoteRef};
use clap::{Args, Subcommand};
use image::manifest::Descriptor;
use image::reference::CLUSTER_DOMAIN;
use image::{Digest, Reference};
use serde_json::{Value, json};

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::image::with_cluster_registry;
use crate::output::format;
use crate::registry;
use list::{Annotation, Entry, ManifestDescriptor, ManifestList, Platform};

/// Subcommands of `orca manifest`.
#[derive(Debug, Subcommand)]
pub enum ManifestCommand {
    /// Create a local manifest list for annotating and pushing to a registry
    Create(CreateArgs),
    /// Add platform information to a manifest in a local manifest list
    Annotate(AnnotateArgs),
    /// Display an image manifest, or manifest list
    Inspect(InspectArgs),
    /// Push a manifest list and its manifests to a repository
    Push(PushArgs),
    /// Delete one or more manifest lists from local storage
    Rm(RemoveArgs),
}

/// Arguments of `orca manifest create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Amend an existing manifest list
    #[arg(short, long)]
    amend: bool,
    #[command(flatten)]
    trust: InsecureArgs,
    /// Name of the manifest list
    list: String,
    /// Image manifests to add, as registry references
    #[arg(required = true)]
    manifests: Vec<String>,
}

/// Arguments of `orca manifest annotate`.
#[derive(Debug, Args)]
pub struct AnnotateArgs {
    /// Set architecture
    #[arg(long)]
    arch: Option<String>,
    /// Set operating system
    #[arg(long)]
    os: Option<String>,
    /// Set operating system feature
    #[arg(long, value_delimiter = ',')]
    os_features: Vec<String>,
    /// Set operating system version
    #[arg(long)]
    os_version: Option<String>,
    /// Set architecture variant
    #[arg(long)]
    variant: Option<String>,
    /// Name of the manifest list
    list: String,
    /// Manifest in the list to annotate
    manifest: String,
}

/// Arguments of `orca manifest inspect`.
#[derive(Debug, Args)]
pub struct InspectArgs {
    #[command(flatten)]
    trust: InsecureArgs,
    /// Include the reference and descriptor, and every manifest of a list
    #[arg(short, long)]
    verbose: bool,
    /// Manifest or manifest list, or a local list and one of its manifests: [LIST] MANIFEST
    #[arg(required = true, num_args = 1..=2, value_name = "NAME")]
    names: Vec<String>,
}

/// Arguments of `orca manifest push`.
#[derive(Debug, Args)]
pub struct PushArgs {
    #[command(flatten)]
    trust: InsecureArgs,
    /// Remove the local manifest list after push
    #[arg(short, long)]
    purge: bool,
    /// Name of the manifest list
    list: String,
}

/// Arguments of `orca manifest rm`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Names of the manifest lists
    #[arg(required = true)]
    lists: Vec<String>,
}

/// The `--insecure` flag, shared by the commands that contact a registry.
#[derive(Debug, Args)]
pub struct InsecureArgs {
    /// Allow communication with an insecure registry (plain HTTP or an unverified certificate)
    #[arg(long)]
    insecure: bool,
}

impl InsecureArgs {
    /// Returns a registry client for direct access from the CLI. With `--insecure`, the registries of `names` are
    /// treated as insecure.
    pub fn registries(&self, names: &[&Reference]) -> Registries {
        let insecure = names.iter().filter(|_| self.insecure);
        registry::direct_client(
            insecure.map(|name| InsecureRegistry::Host(name.domain().to_ascii_lowercase())).collect(),
        )
    }

    /// Like [`Self::registries`], but the client can also reach the cluster's built-in registry.
    async fn connect(&self, host: &DaemonTarget, names: &[&Reference]) -> Result<Registries> {
        with_cluster_registry(host, self.registries(names), names).await
    }
}

/// Runs an `orca manifest` subcommand.
pub async fn run(host: &DaemonTarget, command: ManifestCommand) -> Result<()> {
    match command {
        ManifestCommand::Create(args) => create(host, args).await,
        ManifestCommand::Annotate(args) => annotate(args),
        ManifestCommand::Inspect(args) => inspect(host, args).await,
        ManifestCommand::Push(args) => push(host, args).await,
        ManifestCommand::Rm(args) => remove(&args),
    }
}

fn parse(text: &str) -> Result<Reference> {
    let name: Reference = text.parse().map_err(|error| Error::Registry(format!("{text}: {error}")))?;
    Ok(name.with_default_tag())
}

/// Parses an image reference and looks up the stored credentials for its registry.
pub fn parse_with_credentials(text: &str) -> Result<RemoteRef> {
    let reference = parse(text)?;
    let credentials = registry::lookup_credentials(&reference)?;
    Ok(RemoteRef { reference, credentials })
}

fn load_list(name: &Reference) -> Result<ManifestList> {
    store::read(name)?.ok_or_else(|| Error::NotFound { kind: "manifest list", name: name.familiar() })
}

async fn create(host: &DaemonTarget, args: CreateArgs) -> Result<()> {
    let name = parse(&args.list)?;
    let mut list = match (store::read(&name)?, args.amend) {
        (None, _) => ManifestList::new(name.to_string()),
        (Some(list), true) => list,
        (Some(_), false) => {
            return Err(Error::NotConverged("refusing to amend an existing manifest list with no --amend flag".into()));
        }
    };
    for manifest in &args.manifests {
        let location = parse_with_credentials(manifest)?;
        let registries = args.trust.connect(host, &[&location.reference]).await?;
        list.add(entry(&registries, &location).await?);
    }
    store::write(&name, &list)?;
    format::write(&format!("Created manifest list {name}\n"))
}

async fn entry(registries: &Registries, location: &RemoteRef) -> Result<Entry> {
    let document = registries.manifest(location).await?;
    let reference = location.reference.to_string();
    if document.descriptor.is_index() {
        return Err(Error::NotConverged(format!("{reference} is a manifest list: name the manifests in it by digest")));
    }
    let config = registries.document(location, &config_of(&reference, &document)?).await?;
    // If the config is not an image config, the platform stays empty until `annotate` sets it.
    let platform: Platform = serde_json::from_slice(&config).unwrap_or_default();
    let Descriptor { media_type, digest, size, .. } = document.descriptor;
    Ok(Entry { reference, descriptor: ManifestDescriptor { media_type, size, digest, platform } })
}

fn config_of(name: &str, document: &Document) -> Result<Descriptor> {
    let manifest = image::manifest::Manifest::parse(name, &document.bytes);
    Ok(manifest.map_err(|error| Error::Registry(error.to_string()))?.config)
}

fn annotate(args: AnnotateArgs) -> Result<()> {
    let AnnotateArgs { arch: architecture, os, os_features, os_version, variant, list, manifest } = args;
    let (name, manifest) = (parse(&list)?, parse(&manifest)?);
    let mut list = load_list(&name)?;
    let annotation = Annotation { architecture, os, os_version, os_features, variant };
    if !list.annotate(&manifest.to_string(), annotation) {
        return Err(Error::NotConverged(format!("manifest for image {manifest} does not exist in {name}")));
    }
    store::write(&name, &list)
}

async fn inspect(host: &DaemonTarget, args: InspectArgs) -> Result<()> {
    let value = match args.names.as_slice() {
        [list, manifest] => {
            let (list, manifest) = (load_list(&parse(list)?)?, parse(manifest)?.to_string());
            let found = list.entries.iter().find(|entry| entry.reference == manifest);
            let entry = found.ok_or_else(|| Error::NotFound { kind: "manifest", name: manifest.clone() })?;
            fetch_manifest(host, &args, &entry.reference, Some(&entry.descriptor)).await?
        }
        [name] => match store::read(&parse(name)?)? {
            Some(list) if args.verbose => {
                let mut all = Vec::new();
                for entry in &list.entries {
                    all.push(fetch_manifest(host, &args, &entry.reference, Some(&entry.descriptor)).await?);
                }
                Value::Array(all)
            }
            Some(list) => list.index().1,
            None => fetch_manifest(host, &args, name, None).await?,
        },
        _ => return Ok(()),
    };
    let mut bytes = Vec::new();
    let tabs = serde_json::ser::PrettyFormatter::with_indent(b"\t");
    let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, tabs);
    // Writing into memory cannot fail.
    let _ = serde::Serialize::serialize(&value, &mut serializer);
    format::write(&format!("{}\n", String::from_utf8_lossy(&bytes)))
}

/// Fetches a manifest or manifest list from its registry. With `--verbose`, `known` replaces the descriptor that the
/// registry returns.
async fn fetch_manifest(
    host: &DaemonTarget,
    args: &InspectArgs,
    name: &str,
    known: Option<&ManifestDescriptor>,
) -> Result<Value> {
    let location = parse_with_credentials(name)?;
    let registries = args.trust.connect(host, &[&location.reference]).await?;
    let document = registries.manifest(&location).await?;
    let value = parse_json(name, &document)?;
    if !args.verbose {
        return Ok(value);
    }
    let Some(manifests) = value["manifests"].as_array().filter(|_| document.descriptor.is_index()) else {
        let descriptor_json = known.map_or_else(|| json!(document.descriptor), |known| json!(known));
        return Ok(verbose_json(&location.reference.to_string(), &descriptor_json, &document, value));
    };
    let mut all = Vec::new();
    for descriptor_json in manifests {
        let digest = descriptor_json["digest"].as_str().unwrap_or_default();
        let reference = parse(&format!("{}@{digest}", location.reference.name()))?;
        let one = RemoteRef { reference, credentials: location.credentials.clone() };
        let document = registries.manifest(&one).await?;
        let value = parse_json(name, &document)?;
        all.push(verbose_json(&one.reference.to_string(), descriptor_json, &document, value));
    }
    Ok(Value::Array(all))
}

fn parse_json(name: &str, document: &Document) -> Result<Value> {
    serde_json::from_slice(&document.bytes).map_err(|error| Error::Registry(format!("{name}: {error}")))
}

/// Returns a manifest in the format of `docker manifest inspect --verbose`.
fn verbose_json(reference: &str, descriptor_json: &Value, document: &Document, manifest: Value) -> Value {
    let is_oci = document.descriptor.media_type == image::manifest::MEDIA_MANIFEST;
    let key = if is_oci { "OCIManifest" } else { "SchemaV2Manifest" };
    json!({ "Ref": reference, "Descriptor": descriptor_json, key: manifest })
}

async fn push(host: &DaemonTarget, args: PushArgs) -> Result<()> {
    let to = parse_with_credentials(&args.list)?;
    let list = load_list(&to.reference)?;
    if let Some(incomplete) = list.missing_platform() {
        let reason = format!(
            "manifest {incomplete} has no OS or architecture: set them with `orca manifest annotate --os --arch`"
        );
        return Err(Error::NotConverged(reason));
    }
    for entry in &list.entries {
        // Copy by digest, because the tag may have moved since the manifest was added.
        let named = parse(&entry.reference)?;
        let from = parse_with_credentials(&format!("{}@{}", named.name(), entry.descriptor.digest))?;
        let registries = args.trust.connect(host, &[&from.reference, &to.reference]).await?;
        registries.copy(&CopyEndpoint::Registry(from), &CopyEndpoint::Repository(to.clone()), None).await?;
        format::write(&format!("Pushed ref {}@{}\n", to.reference.name(), entry.descriptor.digest))?;
    }
    let (media_type, index) = list.index();
    let bytes = serde_json::to_vec_pretty(&index).map_err(|error| Error::Registry(error.to_string()))?;
    let descriptor = Descriptor::new(media_type, Digest::sha256(&bytes), bytes.len() as u64);
    let digest = descriptor.digest;
    let registries = args.trust.connect(host, &[&to.reference]).await?;
    registries.put_manifest(&to, &Document { bytes, descriptor }).await?;
    if to.reference.domain() == CLUSTER_DOMAIN {
        // As with `image copy`, replicate the image from the manager that received it to the other managers.
        registry::push_image(&mut Client::connect(host).await?, &to.reference.to_string(), false).await?;
    }
    if args.purge {
        store::remove(&to.reference)?;
    }
    format::write(&format!("{digest}\n"))
}

fn remove(args: &RemoveArgs) -> Result<()> {
    let mut missing = Vec::new();
    for list in &args.lists {
        let name = parse(list)?;
        if !store::remove(&name)? {
            missing.push(format!("No such manifest list: {}", name.familiar()));
        }
    }
    if missing.is_empty() { Ok(()) } else { Err(Error::Multiple(missing.join("\n"))) }
}
