//! Measures the disk usage of containers, and of the whole data directory.

use api::node as wire;
use image_io::tree::size::dir_size;
use tonic::Status;

use super::{NodeService, blocking};

pub async fn get_disk_usage(
    service: &NodeService,
    _: wire::GetDiskUsageRequest,
) -> Result<wire::GetDiskUsageResponse, Status> {
    let usage = crate::space::measure(&service.parts.data_dir).await?;
    let uses = usage.sizes.into_iter().map(|(kind, size)| wire::DiskUse {
        name: kind.name().into(),
        size,
        remedy: kind.remedy().into(),
    });
    Ok(wire::GetDiskUsageResponse { uses: uses.collect(), free: usage.free })
}

/// Fills in each container's writable layer size and its total size including the image.
pub async fn measure(
    service: &NodeService,
    mut containers: Vec<wire::Container>,
) -> Result<Vec<wire::Container>, Status> {
    let node = service.node().clone();
    let measured = blocking("measuring containers", move || {
        for container in &mut containers {
            let Ok(id) = container.id.parse() else { continue };
            let written = dir_size(&node.containers.upper(id));
            let image = node.images.summary(&container.image_id).map_or(0, |image| image.size);
            container.size_rw = Some(written);
            container.size_root_fs = Some(written + image);
        }
        Ok(containers)
    });
    Ok(measured.await?)
}
