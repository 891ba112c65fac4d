//! Writes a container's bundle: the `config.json` and `shim.json` that the shim reads.

use std::fs;
use std::path::{Path, PathBuf};

use image::MergedRoot;
use image::store::Image;
use model::shim::{
    CONFIG_FILE, Lease, NamespaceSource, SPEC_FILE, SPEC_VERSION, SharedShm, ShimSpec, Snapshot, StdinMode,
    UsernsConfig,
};
use model::{NetworkMode, Setting};

use super::{Executor, cdi, devices, init_layer, pod};
use crate::bundle::logging::LogInput;
use crate::bundle::{self, BundleInput, KeepId, NamespaceOwner, NamespaceOwners};
use crate::mounts::etc_files::{self, EtcFileInput};
use crate::mounts::{self, MountContext};
use crate::offload::blocking;
use crate::paths::Paths;
use crate::record::{BUILD_LABEL, ContainerRecord};
use crate::{Error, Result};

/// An OCI configuration and the additional settings that the shim needs for it.
struct RuntimeConfig {
    config: oci_spec::runtime::Spec,
    users: Option<UsernsConfig>,
    group_add: Vec<u32>,
}

impl Executor {
    /// Writes the OCI bundle for one run of a container. Blocks the calling thread.
    pub(super) fn write_bundle(&self, record: &ContainerRecord, peers: NamespaceOwners, generation: u64) -> Result<()> {
        let image = self.images.get(&record.image_id)?;
        if record.spec.fresh_root {
            self.reset_writable_layer(record, &image)?;
        }

        for name in
            record.spec.mounts.iter().filter(|_| record.is_swarm_task()).filter_map(model::Mount::writable_volume)
        {
            self.volumes.mark_service_data(name)?;
        }
        self.inherit_volumes(record)?;
        // The first attempt may have failed or been interrupted.
        self.initialize_once(record, &image)?;
        let lower = self.container_layers(record, &image)?;
        if let Some(labels) = bundle::labels(&record.spec, record.id, &self.host) {
            mounts::label_layers(&labels, &lower, &self.paths.upper(record.id))?;
        }

        let mut layers = vec![self.paths.upper(record.id)];
        layers.extend(lower.iter().cloned());
        let root = MergedRoot::new(layers);
        let RuntimeConfig { config, users, group_add } =
            self.runtime_config(record, peers, generation, &image, &root)?;
        let spec = ShimSpec { users, group_add, ..self.shim_spec(record, peers, generation, &image, lower)? };
        self.cgroups.set_latest(record.id, spec.cgroup.clone());

        crate::docker_files::write(&self.paths, record);
        let dir = self.paths.bundle(record.id);
        self.keep_config_in_memory(record)?;
        write_json(&dir, CONFIG_FILE, &config)?;
        write_json(&dir, SPEC_FILE, &spec)
    }

    /// Returns whether the container detects systemd and its command is systemd.
    ///
    /// # Errors
    /// Fails if a layer is corrupt.
    pub async fn detects_systemd(self: &std::sync::Arc<Self>, record: &ContainerRecord) -> Result<bool> {
        let Some(program) = bundle::systemd::candidate(&record.spec, &record.args) else { return Ok(false) };
        let executor = self.clone();
        let record = record.clone();
        let program = program.to_owned();
        blocking("looking for systemd", move || {
            let mut layers = executor.container_layers(&record, &executor.images.get(&record.image_id)?)?;
            layers.insert(0, executor.paths.upper(record.id));
            let name = MergedRoot::new(layers).resolved_name(&program).filter(|_| program.starts_with('/'));
            Ok(!name.is_some_and(|name| bundle::systemd::is_other_init(&name)))
        })
        .await
    }

    /// Returns the read-only layers of a container, topmost first: its init layer, then its image's layers. Creates the
    /// container's directories if they are missing.
    pub(super) fn container_layers(&self, record: &ContainerRecord, image: &Image) -> Result<Vec<PathBuf>> {
        let mut layers = self.images.prepare(image, &self.unpacker)?;
        super::create_dirs(&self.paths, record.id)?;
        let is_build_step = record.labels.contains_key(BUILD_LABEL);
        let init = init_layer::prepare(&self.paths, record.id, &MergedRoot::new(layers.clone()), is_build_step)?;
        if let Some(kept) = KeepId::of(&record.spec, &self.host) {
            return self.keep_id_layers(record, image, &init, &kept);
        }

        layers.insert(0, init);
        Ok(layers)
    }

    fn runtime_config(
        &self,
        record: &ContainerRecord,
        peers: NamespaceOwners,
        generation: u64,
        image: &Image,
        root: &MergedRoot,
    ) -> Result<RuntimeConfig> {
        let run = &image.config.config;
        let spec = &record.spec;
        // An administrator may have unloaded the profile since it was last checked.
        bundle::apparmor_profile(spec, &self.host).map_or(Ok(()), super::apparmor::ensure_loaded)?;
        let host_network = record.network == NetworkMode::Host;
        let netns_owner = record.joins_network().then(|| self.networks.netns_owner(record.id)).flatten();
        let hostname = match &netns_owner {
            None => bundle::hostname(record.id, spec, host_network, &self.host),
            Some(netns_owner) => etc_files::hostname(&netns_owner.files)?,
        };
        let pod_files = record.pod.as_ref().map(|pod| self.paths.pod_files(pod.sandbox));
        let names = EtcFileInput {
            shared_dir: pod_files.or(netns_owner.as_ref().map(|netns_owner| netns_owner.files.clone())),
            hostname: hostname.clone(),
            gateways: self.networks.host_gateways(),
            dns: self.networks.dns_config(record),
            has_embedded_dns: self.networks.needs_embedded_dns(record),
        };

        let contents = self.contents.borrow().clone();
        let map = bundle::userns::id_map(spec, &self.host);
        let map = map.as_ref();
        let images = mounts::Images { store: &self.images, unpacker: &self.unpacker };
        let sources = MountContext {
            paths: &self.paths,
            volumes: &self.volumes,
            images,
            root,
            contents: &contents,
            kernel: self.host.kernel,
            hostname: &self.host.hostname,
            architecture: &self.host.architecture,
            consumer: &record.id.to_string(),
            map,
            volumes_have_host_ids: KeepId::of(spec, &self.host).is_some(),
            scratch_owner: self.scratch_owner(record),
        };

        let mut mounts = mounts::prepare_all(record, &names, &sources)?;
        let name = bundle::user(spec, run, &self.host);
        let (mut user, mut groups) = mounts::resolve_user(root, &mounts, &name, &spec.group_add)?;
        if let Some(pod) = &record.pod {
            user.additional_gids = pod::implicit_groups(pod, root, &name, user.gid)?;
            mounts.extend(pod::shm_mount(&self.paths, pod, spec));
        }
        if spec.non_root && user.uid == 0 {
            return Err(Error::RootUser);
        }

        let edits = cdi::edits(&spec.device_requests, &self.host.cdi)?;
        groups.extend(&edits.groups);
        groups.extend(spec.fs_group);

        if let Some(map) = map {
            let gids = user.additional_gids.iter().chain(&groups).chain([&user.gid]);
            bundle::userns::check_ids(map, user.uid, gids.copied())?;
        }

        let mut resolved = self.resolved_spec(record)?;
        let mut args = if spec.expand { bundle::args(&resolved, run)? } else { record.args.clone() };

        // A release that has started on a volume keeps it, so such a task must not start if its command cannot.
        let has_volume = spec.mounts.iter().any(|mount| mount.writable_volume().is_some());
        if let Some(command) = args.first().filter(|_| spec.is_swarm_task() && has_volume) {
            let annotation = model::start_failure::REQUIRED_COMMAND_ANNOTATION;
            resolved.to_mut().annotations.insert(annotation.into(), command.clone());
        }

        // As in Docker, there is no init in a PID namespace that already has one.
        if spec.init && spec.pid == model::PidMode::Private {
            mounts.push(mounts::init(&self.paths)?);
            args.splice(0..0, [mounts::INIT, "--"].map(String::from));
        }

        mounts.extend(cdi::mounts(&edits)?);
        let mut devices = devices::devices(&record.spec)?;
        let prepared = cdi::devices(&edits, (user.uid, user.gid))?;

        // If two devices have the same target, the CDI device wins.
        devices.retain(|device| !prepared.iter().any(|own| own.target == device.target));
        devices.extend(prepared);
        let block_devices = devices::block_devices(&record.spec)?;
        let own_netns = || self.paths.netns(record.id, generation);
        let netns = (!host_network).then(|| netns_owner.map_or_else(own_netns, |netns_owner| netns_owner.netns));
        let namespace = map.map(|map| (self.paths.userns(&netns.clone().unwrap_or_else(own_netns)), map));
        let mut config = bundle::runtime_spec(&BundleInput {
            id: record.id,
            spec: &resolved,
            image: run,
            args: &args,
            user: &user,
            groups: &groups,
            rootfs: &map
                .map_or_else(|| self.paths.rootfs(record.id), |_| bundle::userns::staged_root(&self.staging_dir)),
            mounts: &mounts,
            devices: &devices,
            hostname: &hostname,
            block_devices: &block_devices,
            peers,
            shm: &self.paths.shared_shm(record.id),
            netns: netns.as_deref(),
            cgroup: &self.cgroups.path(record.id, &record.spec, generation)?,
            edits: &edits,
            users: namespace.as_ref().map(|(path, map)| (path.as_path(), *map)),
            host: &self.host,
        })?;

        if let Some(pod) = &record.pod {
            bundle::pod::join(&mut config, pod, &self.host, |kind| self.paths.pod_namespace(pod.sandbox, kind))?;
        }

        let Some((namespace, map)) = namespace else {
            return Ok(RuntimeConfig { config, users: None, group_add: groups });
        };
        let binds = bundle::userns::stage_host_paths(&mut config, &self.staging_dir, |source| {
            self.source_ownership(record, source)
        })?;
        let users = Some(UsernsConfig {
            namespace,
            map: map.clone(),
            layers_have_host_ids: KeepId::of(spec, &self.host).is_some(),
            stage: self.staging_dir.clone(),
            binds,
        });
        Ok(RuntimeConfig { config, users, group_add: groups })
    }

    /// Returns the path of the container's OCI runtime, or `None` for the built-in runtime.
    fn runtime(&self, record: &ContainerRecord) -> Result<Option<PathBuf>> {
        let Some(name) = record.spec.runtime.as_deref().filter(|name| !self.host.is_built_in_runtime(name)) else {
            return Ok(None);
        };
        let Some(path) = self.host.runtimes.read().get(name).cloned() else {
            let reason = "it is not among the runtimes in the daemon's configuration".into();
            return Err(Error::Spec { key: Setting::Runtime, value: name.into(), reason });
        };

        let missing = |reason: String| Error::io("run the runtime", Path::new(name))(std::io::Error::other(reason));
        crate::runtimes::find(&path).map(Some).map_err(missing)
    }

    fn shim_spec(
        &self,
        record: &ContainerRecord,
        peers: NamespaceOwners,
        generation: u64,
        image: &Image,
        lower: Vec<PathBuf>,
    ) -> Result<ShimSpec> {
        let stdin = match record.spec.open_stdin {
            false => StdinMode::Null,
            true if record.attach.stdin_once(&record.spec) => StdinMode::Once,
            true => StdinMode::Open,
        };

        let log = match &record.pod {
            Some(pod) => bundle::pod::log_config(pod),
            None => bundle::logging::log_config(LogInput {
                record,
                image: &image.config.config,
                hostname: &self.host.hostname,
                journal: &self.logging.journal,
                path: self.paths.log(record.id),
                resolve: &super::log_server::address,
            })?,
        };

        Ok(ShimSpec {
            version: SPEC_VERSION,
            container_id: record.id.to_string(),
            run_generation: generation,
            snapshot: Some(Snapshot {
                lower,
                upper: self.paths.upper(record.id),
                work: self.paths.work(record.id),
                volatile: record.is_disposable(),
            }),
            log,
            cgroup: self.cgroups.path(record.id, &record.spec, generation)?,
            scope: self.cgroups.scope(
                record,
                generation,
                bundle::stop_signal(&record.spec, Some(&image.config.config))?,
            ),
            terminal: record.spec.tty,
            terminal_size: record.attach.terminal_size().filter(|_| record.spec.tty),
            stdin,
            state_dir: self.paths.shim_state(record.id),
            start_immediately: false,
            group_add: Vec::new(),
            implicit_term: bundle::has_implicit_term(&record.spec, &image.config.config),
            create_cwd: true,
            runtime: self.runtime(record)?,
            users: None,
            namespace_dirs: self.paths.namespace_dirs().into(),
            shared_shm: peers.ipc.and_then(|peer| {
                let target = self.paths.shared_shm(record.id);
                i32::try_from(peer.process).ok().map(|pid| SharedShm { pid, target })
            }),
            namespace_sources: [peers.pid, peers.ipc]
                .into_iter()
                .flatten()
                .filter_map(|peer| namespace_source(&self.paths, peer))
                .collect(),
            api_socket: self.api_socket_config(record),
            seccomp_cache: Some(self.paths.seccomp_cache()),
            lease: record.needs_lease().then(|| Lease { file: self.paths.lease(), grace: record.spec.stop_grace() }),
        })
    }
}

impl Executor {
    /// Updates a running container's `hosts` and `resolv.conf` after its networks have changed. The container's own
    /// edits are preserved.
    pub async fn update_network_files(&self, before: &ContainerRecord, after: &ContainerRecord) -> Result<()> {
        let host_network = after.network == NetworkMode::Host;
        let hostname = bundle::hostname(after.id, &after.spec, host_network, &self.host);
        let paths = self.paths.clone();
        let has_embedded_dns = self.networks.needs_embedded_dns(after);
        let dns = self.networks.dns_config(after);
        let before = before.clone();
        let after = after.clone();

        blocking("updating a container's hosts and resolv.conf", move || {
            etc_files::update_hosts(&paths, &hostname, &before, &after)?;
            if has_embedded_dns { etc_files::switch_to_embedded_dns(&paths, &after, &dns) } else { Ok(()) }
        })
        .await
    }
}

fn namespace_source(paths: &Paths, peer: NamespaceOwner) -> Option<NamespaceSource> {
    Some(NamespaceSource {
        pid: i32::try_from(peer.process).ok()?,
        container_id: peer.container.to_string(),
        state_dir: paths.shim_state(peer.container),
    })
}

fn write_json<T: serde::Serialize>(dir: &Path, name: &str, value: &T) -> Result<()> {
    let path = dir.join(name);
    let bytes = serde_json::to_vec(value).map_err(|error| Error::io("write", &path)(std::io::Error::from(error)))?;
    fs::write(&path, bytes).map_err(Error::io("write", &path))
}
