//! Fuzzes image configurations, manifests, indexes and references.

use builder::dockerfile::{Span, parse_trigger};
use oci::Reference;
use oci::manifest::{ImageConfig, Index, Manifest, Platform, platforms};

/// Parses `data` as an image config, manifest, index and reference. Checks that a valid config or reference is
/// unchanged after it is serialized and parsed again.
pub fn run(data: &[u8]) {
    if let Ok(config) = ImageConfig::parse("config", data) {
        let written = serde_json::to_vec(&config).unwrap();
        assert_eq!(ImageConfig::parse("config", &written).unwrap(), config);
        let _ = Platform::host().can_run(&config.platform().normalize());
        let _ = config.created.as_deref().map(model::rfc3339::parse_utc);
        let _ = oci::chain_ids(&config.rootfs.diff_ids);
        for trigger in &config.config.on_build {
            let _ = parse_trigger(trigger, Span::line(1));
        }
    }

    if let Ok(manifest) = Manifest::parse("manifest", data) {
        let _ = manifest.is_image();
    }
    if let Ok(index) = Index::parse("index", data) {
        let _ = (index.pick("image", &Platform::host()), platforms(data));
    }
    if let Ok(reference) = String::from_utf8_lossy(data).parse::<Reference>() {
        assert_eq!(reference.to_string().parse::<Reference>().unwrap(), reference);
    }
}
