//! The plan file, which holds a human-readable plan and the encrypted plan for the managers.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::volume_sources::CheckedVolumes;
use compose::Plan;
use model::NetworkSpec;
use serde_json::{Value, json};

use super::images::{MissingImage, ResolvedImages};
use super::render;
use crate::error::{Error, Result};

/// The file format version that this binary writes.
const FORMAT: u64 = 1;

/// Maximum size of a plan file, in bytes. The limit leaves room for a base64-encoded API message and the human-readable
/// plan.
const FILE_MAX: u64 = 128 << 20;

/// The parts of a plan file that `orca apply` needs.
#[derive(Debug, PartialEq, Eq)]
pub struct SavedPlan {
    /// The plan as encrypted by the managers.
    pub encrypted: Vec<u8>,
    /// The image IDs that the image names resolved to at planning time.
    pub image_ids: ResolvedImages,
    /// The local networks to create. The managers do not know them.
    pub networks: Vec<NetworkSpec>,
    /// The volumes whose sources were checked at planning time.
    pub volumes: CheckedVolumes,
    /// Whether the plan is for a Compose project, not a stack.
    pub is_project: bool,
}

/// Writes a plan file.
pub fn write(
    path: &Path,
    plan: &Plan,
    images: &[MissingImage],
    image_ids: &ResolvedImages,
    networks: &[NetworkSpec],
    volumes: &CheckedVolumes,
    is_project: bool,
) -> Result<()> {
    let document = json!({
        "orcaPlan": FORMAT,
        "plan": render::json(plan, images, &[]),
        "isProject": is_project,
        "imageIds": image_ids,
        "localNetworks": networks,
        "checkedVolumes": volumes,
        "sealed": STANDARD.encode(&plan.reply.saved),
    });
    let text = format!("{document:#}\n");
    std::fs::write(path, text).map_err(|source| Error::File { action: "write", path: path.into(), source })
}

/// Reads a plan file.
///
/// # Errors
/// Fails if the file cannot be read, is not a plan, has another format version, or is corrupt.
pub fn read(path: &Path) -> Result<SavedPlan> {
    let error = |source| Error::File { action: "read", path: path.into(), source };
    let text = std::fs::File::open(path).and_then(|file| model::text::read_within(file, FILE_MAX)).map_err(error)?;
    let invalid = |reason: &str| error(std::io::Error::other(format!("{reason}: create one with `orca plan -o FILE`")));
    let document: Value = serde_json::from_str(&text).map_err(|_| invalid("not a plan file"))?;

    match document["orcaPlan"].as_u64() {
        Some(FORMAT) => {}
        Some(other) => {
            return Err(invalid(&format!("unsupported plan format {other} (this version reads format {FORMAT})")));
        }
        None => return Err(invalid("not a plan file")),
    }

    let encrypted = document["sealed"].as_str().and_then(|text| STANDARD.decode(text).ok());
    let image_ids = serde_json::from_value::<Option<ResolvedImages>>(document["imageIds"].clone());
    let networks = serde_json::from_value::<Option<Vec<NetworkSpec>>>(document["localNetworks"].clone());
    let volumes = serde_json::from_value::<Option<CheckedVolumes>>(document["checkedVolumes"].clone());
    match (encrypted.filter(|encrypted| !encrypted.is_empty()), image_ids, networks, volumes) {
        (Some(encrypted), Ok(image_ids), Ok(networks), Ok(volumes)) => Ok(SavedPlan {
            encrypted,
            image_ids: image_ids.unwrap_or_default(),
            networks: networks.unwrap_or_default(),
            volumes: volumes.unwrap_or_default(),
            is_project: document["isProject"] == true,
        }),
        _ => Err(invalid("the plan file is corrupt")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::control::PlanResponse;

    #[test]
    fn plan_file_round_trips_and_invalid_files_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("plan");
        let reply = PlanResponse { saved: vec![1, 2, 255], ..PlanResponse::default() };
        let image_ids = ResolvedImages::from([("node".to_owned(), [("web".to_owned(), "sha256:1".to_owned())].into())]);
        let networks = vec![NetworkSpec { name: "shop_default".into(), ..NetworkSpec::default() }];
        let volumes = CheckedVolumes::default();
        write(
            &path,
            &Plan { name: "shop".into(), reply, nodes: Vec::new() },
            &[],
            &image_ids,
            &networks,
            &volumes,
            true,
        )
        .unwrap();
        assert_eq!(
            read(&path).unwrap(),
            SavedPlan { encrypted: vec![1, 2, 255], image_ids, networks, volumes, is_project: true }
        );

        for (text, reason) in [
            ("", "not a plan file"),
            ("{}", "not a plan file"),
            ("{\"orcaPlan\":2}", "format 2"),
            ("{\"orcaPlan\":1,\"sealed\":\"?\"}", "the plan file is corrupt"),
            ("{\"orcaPlan\":1,\"sealed\":\"AQ==\",\"imageIds\":1}", "the plan file is corrupt"),
        ] {
            std::fs::write(&path, text).unwrap();
            assert!(read(&path).unwrap_err().to_string().contains(reason), "{text}");
        }
    }
}
