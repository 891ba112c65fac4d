//! `orca manifest inspect`.

use ::registry::{Document, RemoteRef};
use clap::Args;
use serde_json::{Value, json};

use super::list::ManifestDescriptor;
use super::{load_list, store};
use crate::client::DaemonTarget;
use crate::error::{Error, Result};
use crate::output::format;
use crate::registry::remote::{InsecureArgs, parse, parse_with_credentials};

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

pub async fn inspect(host: &DaemonTarget, args: InspectArgs) -> Result<()> {
    let value = match args.names.as_slice() {
        [list, manifest] => {
            let list = load_list(&parse(list)?)?;
            let manifest = parse(manifest)?.to_string();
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

/// Fetches a manifest or manifest list from its registry. `known` is the manifest's descriptor in a local list, if any.
/// `--verbose` prints it instead of the registry's descriptor.
async fn fetch_manifest(
    host: &DaemonTarget,
    args: &InspectArgs,
    name: &str,
    known: Option<&ManifestDescriptor>,
) -> Result<Value> {
    let location = parse_with_credentials(name)?;
    let registries = super::connect(host, &args.trust, &[&location.reference]).await?;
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
    let is_oci = document.descriptor.media_type == oci::manifest::MEDIA_MANIFEST;
    let key = if is_oci { "OCIManifest" } else { "SchemaV2Manifest" };
    json!({ "Ref": reference, "Descriptor": descriptor_json, key: manifest })
}
