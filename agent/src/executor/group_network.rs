//! The network namespace and the `/etc` files of a task group. They outlast the runs of its containers.

use super::Executor;
use crate::mounts::etc_files::EtcFileInput;
use crate::network::OwningUserns;
use crate::offload::blocking;
use crate::record::ContainerRecord;
use crate::{Result, bundle, mounts};

impl Executor {
    /// Creates and connects the network namespace number `sandbox` of the group of `main`.
    ///
    /// # Errors
    /// Fails like the start of a container. Nothing is left behind.
    pub async fn create_group_network(&self, main: &ContainerRecord, sandbox: u64) -> Result<()> {
        let map = bundle::userns::id_map(&main.spec, &self.host);
        let root = map.as_ref().and_then(|map| map.uid(0).zip(map.gid(0))).unwrap_or_default();
        let names = EtcFileInput {
            shared_dir: None,
            hostname: bundle::hostname(main.id, &main.spec, false, &self.host),
            gateways: self.networks.host_gateways(),
            dns: self.networks.dns_config(main),
            has_embedded_dns: self.networks.needs_embedded_dns(main),
        };

        let paths = self.paths.clone();
        let record = main.clone();
        let write = move || mounts::write_etc_files(&paths, &record, &names, root);
        blocking("writing a task's hosts and resolv.conf", write).await?;

        // The previous daemon may have been killed before it saved that it had created the namespace.
        self.release_network(main.id, sandbox).await;
        self.networks.create_sandbox(main, sandbox, map.map(OwningUserns::New)).await?;

        let connected = self.networks.connect(main).await;
        if connected.is_err() {
            self.release_network(main.id, sandbox).await;
        }
        connected
    }

    /// Returns whether `--userns-remap` has been turned on or off since a group's network was created.
    pub fn is_group_network_outdated(&self, main: &ContainerRecord, sandbox: u64) -> bool {
        let has_userns = self.paths.userns(&self.paths.netns(main.id, sandbox)).exists();
        has_userns != bundle::userns::id_map(&main.spec, &self.host).is_some()
    }

    /// Registers the network that a previous daemon created for a group. Returns `false` if the host has rebooted.
    pub fn adopt_group_network(&self, main: &ContainerRecord, sandbox: u64) -> bool {
        if !main.uses_group_network() {
            return self.paths.recovered_marker().exists();
        }

        let exists = net::netlink::netns::is_mount_point(&self.paths.netns(main.id, sandbox)).unwrap_or(false);
        if exists {
            self.networks.adopt(main, sandbox);
        }
        exists
    }
}
