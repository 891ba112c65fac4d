//! Adds up the disk space of each kind of object. Pure.

use api::image::BuildCacheEntry;
use api::node::{Container, Image, Volume};
use docker_types::convert::summary::is_up;
use docker_types::types::UsageTotals;

use crate::layers::Layers;

/// Adds up images, counting each layer once.
pub fn images(all: &[Image]) -> UsageTotals {
    let layers = Layers::from_images(all);
    UsageTotals {
        active_count: all.iter().filter(|image| image.containers > 0).count(),
        total_count: all.len(),
        reclaimable: layers.unused_size(),
        total_size: layers.size(),
    }
}

/// Adds up the writable layers of containers.
pub fn containers(all: &[Container]) -> UsageTotals {
    totals(all, is_up, |container| container.size_rw.unwrap_or(0))
}

/// Adds up the volumes whose files Orca manages.
pub fn volumes(all: &[Volume]) -> UsageTotals {
    totals(all, |volume| !volume.used_by.is_empty(), |volume| volume.size.unwrap_or(0))
}

/// Adds up the build cache, all of which can be reclaimed.
pub fn build_cache(all: &[BuildCacheEntry]) -> UsageTotals {
    totals(all, |_| false, |entry| entry.size)
}

fn totals<T>(all: &[T], is_active: fn(&T) -> bool, size: fn(&T) -> u64) -> UsageTotals {
    UsageTotals {
        active_count: all.iter().filter(|item| is_active(item)).count(),
        total_count: all.len(),
        reclaimable: all.iter().filter(|item| !is_active(item)).map(size).fold(0, u64::saturating_add),
        total_size: all.iter().map(size).fold(0, u64::saturating_add),
    }
}
