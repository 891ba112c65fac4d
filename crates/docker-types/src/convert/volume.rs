//! Converts volumes to the output of `volume inspect`.

use model::Timestamp;

use super::fields::non_empty;
use crate::types::Volume;

/// Builds the output of `volume inspect`. Omits the volume's size and the containers that use it.
pub fn volume(volume: &api::node::Volume) -> Volume {
    Volume {
        created_at: Timestamp(volume.created_at).to_rfc3339(),
        driver: volume.driver.clone(),
        labels: non_empty(volume.labels.clone()),
        mountpoint: volume.mountpoint.clone(),
        name: volume.name.clone(),
        options: non_empty(volume.options.clone()),
        scope: if volume.is_global { "global" } else { "local" }.into(),
        status: serde_json::from_str(&volume.status_json).unwrap_or_default(),
        usage_data: None,
    }
}
