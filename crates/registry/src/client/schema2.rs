//! Converts OCI manifests and indexes to Docker's schema 2, for registries that accept nothing else.

use std::collections::BTreeMap;

use oci::Digest;
use oci::manifest::{
    Descriptor, MEDIA_CONFIG, MEDIA_DOCKER_CONFIG, MEDIA_DOCKER_LIST, MEDIA_DOCKER_MANIFEST, MEDIA_LAYER_GZIP,
    References,
};
use serde_json::json;

use super::repository::Document;

const MEDIA_DOCKER_LAYER: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";

/// Converts `documents`, in which children come before their index. The blobs stay the same, and annotations are lost.
/// Returns `None` if schema 2 has no type for a blob, such as a zstd layer or an attestation.
pub fn convert(documents: &[Document]) -> Option<Vec<Document>> {
    let mut replacements = BTreeMap::new();
    let mut converted = Vec::new();
    for document in documents {
        let new = convert_document(&document.bytes, &replacements)?;
        replacements.insert(document.descriptor.digest, new.descriptor.clone());
        converted.push(new);
    }
    Some(converted)
}

fn convert_document(bytes: &[u8], replacements: &BTreeMap<Digest, Descriptor>) -> Option<Document> {
    let references: References = serde_json::from_slice(bytes).ok()?;
    let replace = |old: &Descriptor| {
        Some(Descriptor { platform: old.platform.clone(), ..replacements.get(&old.digest)?.clone() })
    };

    let document = if let Some(config) = &references.config {
        let config = convert_blob(config)?;
        let layers = references.layers.iter().map(convert_blob).collect::<Option<Vec<_>>>()?;
        json!({"schemaVersion": 2, "mediaType": MEDIA_DOCKER_MANIFEST, "config": config, "layers": layers})
    } else {
        let manifests = references.manifests.iter().map(replace).collect::<Option<Vec<_>>>()?;
        json!({"schemaVersion": 2, "mediaType": MEDIA_DOCKER_LIST, "manifests": manifests})
    };
    Some(Document::from_bytes(document.to_string().into_bytes()))
}

fn convert_blob(blob: &Descriptor) -> Option<Descriptor> {
    let media_type = match blob.media_type.as_str() {
        MEDIA_CONFIG | MEDIA_DOCKER_CONFIG => MEDIA_DOCKER_CONFIG,
        MEDIA_LAYER_GZIP | MEDIA_DOCKER_LAYER => MEDIA_DOCKER_LAYER,
        _ => return None,
    };
    Some(Descriptor::new(media_type, blob.digest, blob.size))
}

#[cfg(test)]
mod tests {
    use oci::manifest::{Index, MEDIA_LAYER_ZSTD, Manifest, Platform, to_json};

    use super::*;

    fn manifest(layer_type: &str) -> Document {
        let blob = |media_type: &str| Descriptor::new(media_type, Digest::sha256(b""), 0);
        Document::from_bytes(to_json("manifest", &Manifest::new(blob(MEDIA_CONFIG), vec![blob(layer_type)])).unwrap())
    }

    #[test]
    fn converted_index_lists_the_converted_manifests() {
        let entry = |of: &Document| Descriptor { platform: Some(Platform::host()), ..of.descriptor.clone() };
        let image = manifest(MEDIA_LAYER_GZIP);
        let index = Document::from_bytes(Index::write(&[entry(&image)]).unwrap());

        let converted = convert(&[image, index]).unwrap();
        assert_eq!(Index::parse("list", &converted[1].bytes).unwrap().manifests, [entry(&converted[0])]);
        assert!(converted.iter().all(|document| !String::from_utf8_lossy(&document.bytes).contains("vnd.oci")));
    }

    #[test]
    fn zstd_layer_is_not_converted() {
        assert!(convert(&[manifest(MEDIA_LAYER_ZSTD)]).is_none());
    }
}
