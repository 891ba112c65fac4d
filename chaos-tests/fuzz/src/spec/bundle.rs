//! Turns a service spec into an OCI configuration, as an agent does.

use std::path::Path;

use agent::bundle::{self, BundleInput, HostInfo};
use model::user::ExecUser;
use model::{ContainerId, ServiceSpec, TemplateContext};
use oci::manifest::RunConfig;

/// Generates the configuration for both cgroup versions. Returns whether that succeeded.
pub fn generate(service: &ServiceSpec) -> bool {
    let mut spec = service.container.clone();
    TemplateContext { service_labels: service.labels.clone(), ..TemplateContext::default() }.expand_spec(&mut spec);

    let id = ContainerId::from_random([1; 32]);
    let image = RunConfig::default();
    let Ok(args) = bundle::args(&spec, &image) else { return false };

    [host(true), host(false)].iter().all(|host| {
        let input = BundleInput {
            id,
            spec: &spec,
            image: &image,
            args: &args,
            user: &ExecUser { uid: 0, gid: 0, additional_gids: Vec::new() },
            groups: &[],
            rootfs: Path::new("/rootfs"),
            mounts: &[],
            devices: &[],
            hostname: &bundle::hostname(id, &spec, false, host),
            block_devices: &Default::default(),
            peers: Default::default(),
            shm: Path::new("/shm"),
            netns: Some(Path::new("/netns")),
            cgroup: Path::new("/orca/container"),
            edits: &Default::default(),
            users: None,
            host,
        };
        bundle::check(&spec, &service.network, host).is_ok() && bundle::runtime_spec(&input).is_ok()
    })
}

fn host(unified_cgroups: bool) -> HostInfo {
    HostInfo {
        unified_cgroups,
        cgroup_access: bundle::CgroupAccess::All,
        swap_accounting: true,
        architecture: "x86_64".into(),
        kernel: (6, 1),
        capabilities: bundle::capabilities::from_bits(u64::MAX),
        oom_score_adj: 0,
        unprivileged: None,
        hostname: "node".into(),
        controllers: ["blkio", "cpu", "cpuset", "devices", "io", "memory", "pids"].map(Into::into).into(),
        cgroup_hierarchies: Default::default(),
        realtime_cpu: true,
        io_weight: Some("io.weight".into()),
        cpus: [0, 1].into(),
        memory_nodes: [0].into(),
        thermal_paths: Vec::new(),
        time_namespaces: true,
        apparmor: false,
        default_profile: false,
        selinux: false,
        runtimes: Default::default(),
        cdi: Vec::new(),
        default_ulimits: Default::default(),
        users: None,
        idmapped_binds: false,
        rootless: None,
    }
}
