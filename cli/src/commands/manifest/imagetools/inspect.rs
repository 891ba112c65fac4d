//! `orca buildx imagetools inspect`.

use std::collections::BTreeMap;

use clap::Args;
use oci::manifest::Descriptor;
use registry::{Document, Registries, RemoteRef};
use serde_json::{Value as Json, json};
use template::{StructValue, Value};

use super::{Child, at_digest, children, invalid};
use crate::client::DaemonTarget;
use crate::commands::manifest::{config_of, connect};
use crate::error::Result;
use crate::output::format::{self, Format, Listing};
use crate::registry::remote::{InsecureArgs, parse_with_credentials};

/// Arguments of `orca buildx imagetools inspect`.
#[derive(Debug, Args)]
pub struct ShowArgs {
    #[command(flatten)]
    trust: InsecureArgs,
    /// Format the output with a Go template over .Name, .Manifest and .Image
    #[arg(long)]
    format: Option<String>,
    /// Show the original manifest or index
    #[arg(long, conflicts_with = "format")]
    raw: bool,
    /// Image in a registry
    name: String,
}

/// Prints an image's manifest or index.
pub async fn inspect(host: &DaemonTarget, args: ShowArgs) -> Result<()> {
    let location = parse_with_credentials(&args.name)?;
    let registries = connect(host, &args.trust, &[&location.reference]).await?;
    let document = registries.manifest(&location).await?;
    if args.raw {
        return format::write(&String::from_utf8_lossy(&document.bytes));
    }
    let Some(text) = args.format.filter(|text| !text.is_empty() && text != "{{.Manifest}}") else {
        return format::write(&summary(&location, &document)?);
    };

    let mut fields = vec![
        ("name".to_owned(), Value::Text(location.reference.to_string())),
        ("manifest".to_owned(), go_value(&manifest(&document)?)),
    ];
    // Each platform costs a request that Docker Hub counts.
    if text.contains(".Image") || !text.contains(".Manifest") {
        fields.push(("image".to_owned(), configs(&registries, &location, &document).await?));
    }
    Listing { kind: "imagetools.tplInput", ..Listing::default() }.print(&Format::Template(text), &[go_struct(fields)])
}

fn summary(location: &RemoteRef, document: &Document) -> Result<String> {
    let name = location.reference.to_string();
    let Descriptor { media_type, digest, .. } = &document.descriptor;
    let mut text = format!("Name:      {name}\nMediaType: {media_type}\nDigest:    {digest}\n");
    if document.descriptor.is_index() {
        text.push_str("\nManifests:");
    }

    let tagged = name.split('@').next().unwrap_or_default();
    for Child { descriptor, .. } in children(document)? {
        let Descriptor { media_type, digest, platform, annotations, .. } = descriptor;
        text.push_str(&format!("\n  Name:      {tagged}@{digest}\n  MediaType: {media_type}\n"));
        text.extend(platform.map(|platform| format!("  Platform:  {platform}\n")));
        if let Some(annotations) = annotations {
            text.push_str("  Annotations:\n");
            text.extend(annotations.iter().map(|(key, value)| format!("    {key}: {value}\n")));
        }
    }
    Ok(text)
}

/// Returns the descriptor, together with the fields of the document if that is an index.
fn manifest(document: &Document) -> Result<Json> {
    let mut json = json!(document.descriptor);
    if document.descriptor.is_index() {
        let index: serde_json::Map<String, Json> = serde_json::from_slice(&document.bytes).map_err(invalid)?;
        for key in ["schemaVersion", "manifests", "annotations"] {
            if let Some(value) = index.get(key) {
                json[key] = value.clone();
            }
        }
    }
    Ok(json)
}

/// Returns the image's config, or a map of configs if it has several platforms.
async fn configs(registries: &Registries, location: &RemoteRef, document: &Document) -> Result<Value> {
    if !document.descriptor.is_index() {
        return config(registries, location, document).await;
    }

    let mut all = BTreeMap::new();
    for Child { descriptor, .. } in children(document)? {
        if let Some(platform) = descriptor.platform.as_ref().filter(|_| !descriptor.is_attestation()) {
            let manifest = registries.manifest(&at_digest(location, descriptor.digest)).await?;
            all.insert(platform.to_string(), config(registries, location, &manifest).await?);
        }
    }
    Ok(if all.len() > 1 { Value::Map(all) } else { all.into_values().next().unwrap_or(Value::None) })
}

async fn config(registries: &Registries, location: &RemoteRef, manifest: &Document) -> Result<Value> {
    let bytes = registries.document(location, &config_of(&location.reference.to_string(), manifest)?).await?;
    Ok(go_value(&serde_json::from_slice::<Json>(&bytes).map_err(invalid)?))
}

/// Converts OCI's JSON to structs, so that a template finds `digest` as `.Digest`.
fn go_value(json: &Json) -> Value {
    let field = |(key, value): (&String, &Json)| match key.as_str() {
        "annotations" | "config" => (key.clone(), Value::from(value)),
        _ => (key.clone(), go_value(value)),
    };
    match json {
        Json::Array(items) => Value::List(items.iter().map(go_value).collect()),
        Json::Object(object) => go_struct(object.iter().map(field).collect()),
        other => Value::from(other),
    }
}

fn go_struct(fields: Vec<(String, Value)>) -> Value {
    Value::Struct(Box::new(StructValue { fields, ..StructValue::default() }))
}
