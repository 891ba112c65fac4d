//! Host devices, specified by path or by a request that the node resolves from its CDI specs.

use std::collections::BTreeMap;

/// A host device.
#[derive(Clone, PartialEq, Eq)]
pub struct Device {
    /// Path on the host.
    pub source: String,
    /// Path in the container.
    pub target: String,
    /// Cgroup permissions: any of `r` (read), `w` (write) and `m` (mknod).
    pub permissions: String,
}

/// A request for devices that the node selects and prepares: GPUs (`--gpus`) or CDI devices (`--device
/// vendor.com/class=name`).
#[derive(Clone, Default, PartialEq, Eq)]
pub struct DeviceRequest {
    /// The device driver, such as `cdi` or `nvidia`. Empty selects any driver that has the capabilities.
    pub driver: String,
    /// The number of devices. -1 requests all of them.
    pub count: i64,
    /// The ids of specific devices.
    pub device_ids: Vec<String>,
    /// Required device capabilities, such as `gpu`.
    pub capabilities: Vec<String>,
    /// Driver options.
    pub options: BTreeMap<String, String>,
}
