use std::path::Path;

use model::user::ExecUser;
use model::{Limits, Resources, Ulimit};
use oci::manifest::RunConfig;
use serde_json::Value;

use super::*;

fn host(unified_cgroups: bool) -> HostInfo {
    HostInfo {
        unified_cgroups,
        cgroup_access: CgroupAccess::All,
        swap_accounting: true,
        architecture: "x86_64".into(),
        kernel: (6, 1),
        capabilities: capabilities::from_bits(u64::MAX),
        oom_score_adj: 0,
        unprivileged: None,
        hostname: "node".into(),
        controllers: ["blkio", "cpu", "cpuset", "devices", "io", "memory", "pids"].map(Into::into).into(),
        cgroup_hierarchies: match unified_cgroups {
            true => BTreeMap::new(),
            false => [("memory".to_owned(), "/sys/fs/cgroup/memory".into())].into(),
        },
        realtime_cpu: false,
        io_weight: None,
        cpus: [0, 1].into(),
        memory_nodes: [0].into(),
        thermal_paths: Vec::new(),
        time_namespaces: false,
        apparmor: false,
        default_profile: false,
        selinux: false,
        runtimes: std::sync::Arc::new(parking_lot::RwLock::new([("crun".into(), "/usr/bin/crun".into())].into())),
        users: None,
        idmapped_binds: false,
        rootless: None,
        cdi: Vec::new(),
        default_ulimits: BTreeMap::new(),
    }
}

fn image() -> RunConfig {
    RunConfig {
        env: vec!["PATH=/opt/bin:/bin".into(), "MODE=image".into()],
        entrypoint: Some(vec!["/entry".into()]),
        cmd: Some(vec!["serve".into()]),
        working_dir: "srv".into(),
        ..RunConfig::default()
    }
}

fn peer(process: u32) -> Option<super::NamespaceOwner> {
    Some(super::NamespaceOwner { process, container: ContainerId::from_random([0xef; 32]) })
}

/// Builds the OCI configuration as JSON, with unordered sets sorted.
fn config(spec: &ContainerSpec, user: &ExecUser, host: &HostInfo) -> Value {
    let image = image();
    let args = args(spec, &image).unwrap();
    let mounts = [MountPoint {
        target: "/data".into(),
        kind: "bind",
        source: "/volumes/data/_data".into(),
        options: vec!["rbind".into(), "rw".into(), "rprivate".into()],
    }];

    let input = BundleInput {
        id: ContainerId::from_random([0xcd; 32]),
        spec,
        image: &image,
        args: &args,
        user,
        groups: &[44],
        rootfs: Path::new("/c/rootfs"),
        mounts: &mounts,
        devices: &[],
        hostname: &super::hostname(ContainerId::from_random([0xcd; 32]), spec, false, host),
        block_devices: &[("/dev/vda".to_owned(), (254, 0))].into(),
        peers: NamespaceOwners { pid: peer(71), ipc: peer(72) },
        shm: Path::new("/c/shm"),
        netns: Some(Path::new("/run/netns/c")),
        cgroup: Path::new("/orca-abcdef/c"),
        edits: &super::cdi::Edits::default(),
        users: None,
        host,
    };

    let mut config = serde_json::to_value(runtime_spec(&input).unwrap()).unwrap();
    for set in config["process"]["capabilities"].as_object_mut().unwrap().values_mut() {
        set.as_array_mut().unwrap().sort_by_key(|name| name.as_str().unwrap().to_owned());
    }
    config
}

fn root() -> ExecUser {
    ExecUser { uid: 0, gid: 0, additional_gids: vec![0, 10] }
}

#[test]
fn limits_that_need_root_are_lowered_with_a_warning() {
    let ranges = vec![model::shim::IdRange { container: 0, host: 1000, count: 100 }];
    let ids = IdMap { uids: ranges.clone(), gids: ranges };
    let daemon = Unprivileged { ids, hard_limits: [("memlock", 8192)].into(), has_queues: true };
    let host = HostInfo { unprivileged: Some(daemon), ..host(true) };
    let spec = ContainerSpec {
        oom_score_adj: Some(-500),
        ulimits: [("memlock".to_owned(), Ulimit { soft: 4096, hard: -1 })].into(),
        ..ContainerSpec::default()
    };

    let keys = Vec::from_iter(EffectiveSpec::new(&spec, &host).discarded.into_iter().map(|it| it.key));
    assert_eq!(keys, [model::Setting::OomScoreAdj, model::Setting::Ulimit]);

    let config = config(&spec, &root(), &host);
    assert_eq!(config["process"]["oomScoreAdj"], Value::Null);
    assert_eq!(config["process"]["rlimits"][0]["soft"], 4096);
    assert_eq!(config["process"]["rlimits"][0]["hard"], 8192);
}

fn golden(name: &str, config: &Value) {
    let path = format!("{}/src/bundle/golden/{name}.json", env!("CARGO_MANIFEST_DIR"));
    let mut config = config.clone();
    // The seccomp module tests the rules, so compare only their count here.
    if let Some(seccomp) = config["linux"].get_mut("seccomp") {
        seccomp["syscalls"] = Value::from(seccomp["syscalls"].as_array().unwrap().len());
    }
    let text = serde_json::to_string_pretty(&config).unwrap() + "\n";
    if std::env::var_os("ORCA_BLESS").is_some() {
        std::fs::write(&path, &text).unwrap();
    }
    assert_eq!(text, std::fs::read_to_string(&path).unwrap(), "{path}; set ORCA_BLESS=1 to regenerate it");
}

#[test]
fn default_config_on_cgroup_v1_matches_golden() {
    golden("default-v1", &config(&ContainerSpec::default(), &root(), &host(false)));
}

#[test]
fn time_namespace_needs_the_kernel_and_the_built_in_runtime() {
    let is_private = |time_namespaces, runtime: Option<&str>| {
        let spec = ContainerSpec { runtime: runtime.map(Into::into), ..ContainerSpec::default() };
        let config = config(&spec, &root(), &HostInfo { time_namespaces, ..host(true) });
        config["linux"]["namespaces"].as_array().unwrap().contains(&serde_json::json!({"type": "time"}))
    };

    assert!(is_private(true, None));
    assert!(!is_private(false, None));
    assert!(!is_private(true, Some("crun")));
}

#[test]
fn full_config_on_cgroup_v2_matches_golden() {
    let spec = ContainerSpec {
        command: Some(vec!["other".into()]),
        env: [("MODE".into(), "spec".into())].into(),
        hostname: Some("web".into()),
        domainname: Some("example".into()),
        tty: true,
        read_only: true,
        cap_add: vec!["NET_ADMIN".into()],
        cap_drop: vec!["CAP_MKNOD".into()],
        security: model::SecurityOptions { no_new_privileges: true, ..Default::default() },
        sysctls: [("net.core.somaxconn".into(), "64".into())].into(),
        ulimits: [("nofile".into(), Ulimit { soft: 64, hard: -1 })].into(),
        shm_size: Some(1 << 20),
        oom_score_adj: Some(100),
        resources: Resources {
            limits: Limits {
                nano_cpus: Some(1_500_000_000),
                cpu_shares: Some(512),
                cpuset: Some("0".into()),
                memory: Some(64 << 20),
                memory_swap: None,
                pids: Some(10),
                ..Limits::default()
            },
            ..Resources::default()
        },
        ..ContainerSpec::default()
    };

    let user = ExecUser { uid: 1000, gid: 1000, additional_gids: vec![] };
    golden("full-v2", &config(&spec, &user, &host(true)));
}

#[test]
fn shared_namespaces_and_all_limits_match_golden() {
    let rate = |rate| vec![model::DeviceRate { path: "/dev/vda".into(), rate }];
    let spec = ContainerSpec {
        pid: PidMode::Container("a".into()),
        ipc: IpcMode::Container("b".into()),
        uts: NamespaceMode::Host,
        cgroupns: CgroupnsMode::Private,
        device_cgroup_rules: vec!["c 189:* rw".into()],
        security: model::SecurityOptions {
            seccomp: SeccompProfile::Custom(r#"{"defaultAction":"SCMP_ACT_ALLOW"}"#.into()),
            apparmor: Some("docker-default".into()),
            systempaths_unconfined: true,
            ..Default::default()
        },
        resources: Resources {
            limits: Limits {
                cpu_period: Some(50_000),
                cpu_quota: Some(25_000),
                cpu_rt_period: Some(1_000_000),
                cpu_rt_runtime: Some(1000),
                cpuset: Some("0-1".into()),
                cpuset_mems: Some("0".into()),
                memory: Some(64 << 20),
                memory_swappiness: Some(10),
                oom_kill_disable: true,
                block_io: model::BlockIo {
                    weight: Some(300),
                    weight_devices: rate(400),
                    read_bps: rate(1 << 20),
                    write_bps: rate(2 << 20),
                    read_iops: rate(30),
                    write_iops: rate(40),
                },
                ..Limits::default()
            },
            ..Resources::default()
        },
        ..ContainerSpec::default()
    };

    let host =
        HostInfo { realtime_cpu: true, io_weight: Some("blkio.bfq.weight".into()), apparmor: true, ..host(false) };
    check(&spec, &model::NetworkMode::None, &host).unwrap();
    golden("shared-v1", &config(&spec, &root(), &host));
    let block_io = model::BlockIo { weight: Some(300), read_bps: rate(1), ..Default::default() };
    let limits = Limits { block_io, ..Limits::default() };
    let spec = ContainerSpec { resources: Resources { limits, ..Resources::default() }, ..ContainerSpec::default() };
    let host = HostInfo { io_weight: Some("io.weight".into()), ..self::host(true) };
    assert_eq!(config(&spec, &root(), &host)["linux"]["resources"]["blockIO"]["weight"], 300);
}

#[test]
fn privileged_container_is_unrestricted() {
    let host = HostInfo { thermal_paths: vec!["/sys/hot".into()], ..host(true) };
    let plain = config(&ContainerSpec::default(), &root(), &host);
    assert!(plain["linux"]["maskedPaths"].as_array().unwrap().contains(&"/sys/hot".into()));
    let spec = ContainerSpec { privileged: true, ..ContainerSpec::default() };
    let config = config(&spec, &root(), &host);
    assert_eq!(config["process"]["capabilities"]["bounding"].as_array().unwrap().len(), 41);
    assert_eq!(config["linux"]["seccomp"], Value::Null);
    assert_eq!(config["linux"]["maskedPaths"], serde_json::json!([]));
    assert_eq!(config["linux"]["resources"]["devices"][0]["allow"], true);

    let namespaces = config["linux"]["namespaces"].as_array().unwrap();
    assert!(
        namespaces.iter().any(|namespace| namespace["type"] == "cgroup"),
        "a privileged container still gets a private cgroup namespace"
    );
}

#[test]
fn container_does_not_inherit_daemon_oom_score() {
    let score = |wanted: Option<i32>, own: i32| {
        let spec = ContainerSpec { oom_score_adj: wanted, ..ContainerSpec::default() };
        config(&spec, &root(), &HostInfo { oom_score_adj: own, ..host(true) })["process"]["oomScoreAdj"].as_i64()
    };
    assert_eq!([score(None, 0), score(None, -500), score(Some(-900), -500)], [None, Some(0), Some(-900)]);
}

#[test]
fn entrypoint_and_command_override_image() {
    let check = |entrypoint: Option<&[&str]>, command: Option<&[&str]>| {
        let owned = |words: Option<&[&str]>| words.map(|words| words.iter().map(ToString::to_string).collect());
        let spec = ContainerSpec { entrypoint: owned(entrypoint), command: owned(command), ..ContainerSpec::default() };
        args(&spec, &image()).map(|args| args.join(" "))
    };
    assert_eq!(check(None, None).unwrap(), "/entry serve");
    assert_eq!(check(None, Some(&["x", "y"])).unwrap(), "/entry x y");
    assert_eq!(check(Some(&["sh"]), None).unwrap(), "sh");
    assert_eq!(check(Some(&["sh"]), Some(&["-c"])).unwrap(), "sh -c");
    assert_eq!(check(Some(&[]), Some(&["x"])).unwrap(), "x");
    assert!(matches!(check(Some(&[]), None), Err(Error::NoCommand)));
}

#[test]
fn validation_errors_name_the_option() {
    let rejected = |change: fn(&mut ContainerSpec)| {
        let mut spec = ContainerSpec::default();
        change(&mut spec);
        check(
            &spec,
            &model::NetworkMode::Host,
            &HostInfo { capabilities: capabilities::from_bits(0xff_ffff), ..host(false) },
        )
        .unwrap_err()
        .to_string()
    };
    assert!(rejected(|spec| spec.oom_score_adj = Some(-5)).contains("oom_score_adj -5"), "no CAP_SYS_RESOURCE");
    assert!(rejected(|spec| spec.resources.limits.memory = Some(1)).contains("memory"));
    assert!(rejected(|spec| spec.resources.limits.memory_swap = Some(1 << 30)).contains("memory_swap"));

    let files = |spec: &mut ContainerSpec| spec.ulimits = [("files".into(), Ulimit { soft: 1, hard: 1 })].into();
    let nofile = |spec: &mut ContainerSpec| spec.ulimits = [("nofile".into(), Ulimit { soft: 2, hard: 1 })].into();
    assert!(rejected(files).contains("files"));
    assert!(rejected(nofile).contains("nofile"));
    assert!(rejected(|spec| spec.cap_add.push("CAP_FLY".into())).contains("CAP_FLY"));
    assert!(rejected(|spec| spec.stop_signal = Some("SIGNOPE".into())).contains("SIGNOPE"));
}

#[test]
fn invalid_or_unsupported_options_report_the_reason() {
    let rejected = |unified: bool, expected: &[&str], change: fn(&mut ContainerSpec)| {
        let mut spec = ContainerSpec::default();
        change(&mut spec);
        let text = check(&spec, &model::NetworkMode::Host, &host(unified)).unwrap_err().to_string();
        assert!(expected.iter().all(|part| text.contains(part)), "{text} lacks {expected:?}");
    };

    rejected(false, &["memory_swappiness", "100"], |spec| spec.resources.limits.memory_swappiness = Some(101));
    rejected(false, &["cpu_rt"], |spec| spec.resources.limits.cpu_rt_runtime = Some(1));
    rejected(false, &["cpuset", "0-7", "0,1"], |spec| spec.resources.limits.cpuset = Some("0-7".into()));
    rejected(false, &["cpuset", "list"], |spec| spec.resources.limits.cpuset = Some("a".into()));
    rejected(false, &["cpuset_mems"], |spec| spec.resources.limits.cpuset_mems = Some("5".into()));
    rejected(false, &["cpu_period"], |spec| spec.resources.limits.cpu_period = Some(1));
    rejected(false, &["cpu_quota"], |spec| spec.resources.limits.cpu_quota = Some(5));
    rejected(false, &["cpus", "2.5", "the node has 2"], |spec| spec.resources.limits.nano_cpus = Some(2_500_000_000));
    rejected(false, &["cpus", "cpu_quota"], |spec| {
        (spec.resources.limits.nano_cpus, spec.resources.limits.cpu_quota) = (Some(1 << 30), Some(5000));
    });
    rejected(false, &["writable-cgroups", "v1"], |spec| spec.security.writable_cgroups = true);
    rejected(false, &["seccomp profile"], |spec| spec.security.seccomp = SeccompProfile::Custom("[]".into()));
    rejected(false, &["sysctl", "vm.swappiness", "whole host"], |spec| {
        spec.sysctls = [("vm.swappiness".to_owned(), "1".to_owned())].into();
    });
    rejected(false, &["sysctl", "net.core.somaxconn", "the host's"], |spec| {
        spec.sysctls = [("net.core.somaxconn".to_owned(), "1".to_owned())].into();
    });
    rejected(false, &["sysctl", "kernel.sem", "host"], |spec| {
        (spec.ipc, spec.sysctls) = (IpcMode::Host, [("kernel.sem".to_owned(), "1".to_owned())].into());
    });
    rejected(false, &["hostname", "x"], |spec| (spec.uts, spec.hostname) = (NamespaceMode::Host, Some("x".into())));
    rejected(false, &["device cgroup rule", "c 1 rwm"], |spec| spec.device_cgroup_rules = vec!["c 1 rwm".into()]);
    rejected(false, &["cgroup_parent", "/a/../b"], |spec| spec.cgroup_parent = Some("/a/../b".into()));
    rejected(false, &["runtime", "kata", "crun, orca"], |spec| spec.runtime = Some("kata".into()));
    rejected(false, &["oom_score_adj", "1000"], |spec| spec.oom_score_adj = Some(1001));
}

#[test]
fn confined_container_has_a_process_limit_and_is_killed_first() {
    for (pids, expected) in [(None, 4096), (Some(-1), 4096), (Some(0), 4096), (Some(9), 9)] {
        let mut spec = ContainerSpec { oom_score_adj: Some(0), ..ContainerSpec::default() };
        spec.resources.limits.pids = pids;
        assert_eq!(EffectiveSpec::new(&spec, &host(true)).spec, spec);

        spec.labels.insert(model::confinement::CONFINED_LABEL.into(), "shop".into());
        let confined = EffectiveSpec::new(&spec, &host(true)).spec;
        assert_eq!(confined.resources.limits.pids, Some(expected));
        assert_eq!(confined.oom_score_adj, Some(500));
    }
}

#[test]
fn cpu_limit_of_a_swarm_task_is_clamped_to_the_node() {
    let host = host(true);
    let mut spec = ContainerSpec::default();
    spec.restart.ends_unhealthy = true;
    spec.resources.limits.nano_cpus = Some(64_000_000_000);

    check(&spec, &model::NetworkMode::None, &host).unwrap();
    assert_eq!(config(&spec, &root(), &host)["linux"]["resources"]["cpu"]["quota"], 200_000);
}

#[test]
fn limits_without_delegation_give_one_warning_and_no_cgroup() {
    let host = HostInfo { cgroup_access: CgroupAccess::None, controllers: BTreeSet::new(), ..host(true) };
    let mut spec = ContainerSpec::default();
    assert_eq!(EffectiveSpec::new(&spec, &host).discarded, []);

    spec.resources.limits.memory = Some(64 << 20);
    spec.resources.limits.nano_cpus = Some(500_000_000);
    spec.resources.limits.pids = Some(10);
    check(&spec, &model::NetworkMode::None, &host).unwrap();

    let effective = EffectiveSpec::new(&spec, &host);
    assert_eq!(effective.spec, ContainerSpec::default());
    assert_eq!(effective.discarded.len(), 1);
    assert!(effective.discarded[0].reason.contains("enable-linger"));

    let config = config(&effective.spec, &root(), &host);
    assert!(config["linux"]["cgroupsPath"].is_null());
    assert!(!config["mounts"].to_string().contains("cgroup"));
}

#[test]
fn invalid_limits_are_refused_without_delegation() {
    let host = HostInfo { cgroup_access: CgroupAccess::None, controllers: BTreeSet::new(), ..host(true) };
    for limits in [
        Limits { memory: Some(1 << 20), ..Limits::default() },
        Limits { memory_swap: Some(64 << 20), ..Limits::default() },
        Limits { cpuset: Some("9999".into()), ..Limits::default() },
    ] {
        let spec =
            ContainerSpec { resources: Resources { limits, ..Resources::default() }, ..ContainerSpec::default() };
        assert!(check(&spec, &model::NetworkMode::None, &host).is_err(), "{:?}", spec.resources);
    }
}

#[test]
fn settings_that_the_host_cannot_apply_are_discarded() {
    let bare = HostInfo { controllers: ["cpu".to_owned()].into(), ..host(true) };
    let discarded = |host: &HostInfo, expected: &str, change: fn(&mut ContainerSpec)| {
        let mut spec = ContainerSpec::default();
        change(&mut spec);
        check(&spec, &model::NetworkMode::None, host).unwrap();
        let effective = EffectiveSpec::new(&spec, host);
        let warnings: Vec<String> = effective.discarded.iter().map(ToString::to_string).collect();
        assert!(matches!(&warnings[..], [warning] if warning.contains(expected)), "{expected}: {warnings:?}");
        assert_eq!(EffectiveSpec::new(&effective.spec, host).discarded, []);
    };

    discarded(&bare, "no cpuset cgroup", |spec| spec.resources.limits.cpuset = Some("0".into()));
    discarded(&bare, "no pids cgroup", |spec| spec.resources.limits.pids = Some(1));
    discarded(&bare, "no memory cgroup", |spec| spec.resources.limits.memory = Some(64 << 20));
    let v1 = host(false);
    let v2 = host(true);
    discarded(&v2, "cgroup v2", |spec| spec.resources.limits.oom_kill_disable = true);
    discarded(&v2, "cgroup v2", |spec| spec.resources.limits.memory_swappiness = Some(1));
    discarded(&HostInfo { swap_accounting: false, ..host(true) }, "swap accounting", |spec| {
        (spec.resources.limits.memory, spec.resources.limits.memory_swap) = (Some(64 << 20), Some(96 << 20));
    });
    discarded(&v1, "BFQ", |spec| spec.resources.limits.block_io.weight = Some(300));
    discarded(&v1, "AppArmor is not active", |spec| spec.security.apparmor = Some("mine".into()));
    discarded(&v1, "SELinux is not active", |spec| spec.security.labels = vec!["type:x".into()]);
    discarded(&HostInfo { selinux: true, ..host(true) }, "privileged", |spec| {
        (spec.privileged, spec.security.labels) = (true, vec!["type:x".into()]);
    });
    discarded(&v1, "ipc none", |spec| (spec.ipc, spec.shm_size) = (IpcMode::None, Some(1)));
}

#[test]
fn selinux_labels_apply_when_selinux_is_enabled() {
    let active = HostInfo { selinux: true, ..host(true) };
    let user = ExecUser { uid: 0, gid: 0, additional_gids: Vec::new() };
    let mut spec = ContainerSpec::default();
    assert_eq!(config(&spec, &user, &active)["process"].get("selinuxLabel"), None);
    spec.security.labels = vec!["type:svirt_t".into(), "level:s0:c5".into()];
    check(&spec, &model::NetworkMode::None, &active).unwrap();
    let labelled = config(&spec, &user, &active);
    assert_eq!(labelled["process"]["selinuxLabel"], "system_u:system_r:svirt_t:s0:c5");
    assert_eq!(labelled["linux"]["mountLabel"], "system_u:object_r:container_file_t:s0:c5");
    spec.security.labels = vec!["level:s0\",x".into()];
    assert!(check(&spec, &model::NetworkMode::None, &active).is_err());
}

#[test]
fn swap_limit_defaults_to_twice_memory_and_is_validated() {
    let resources = |memory: u64, swap: Option<i64>, accounting: bool| {
        let limits = Limits { memory: Some(memory), memory_swap: swap, ..Limits::default() };
        let spec =
            ContainerSpec { resources: Resources { limits, ..Resources::default() }, ..ContainerSpec::default() };
        let host = HostInfo { swap_accounting: accounting, ..host(true) };
        resources::resources(&spec, &[], &host, &Default::default())
            .map(|resources| resources.memory().as_ref().and_then(|memory| memory.swap()))
    };

    let mib = 1 << 20;
    assert_eq!(resources(64 << 20, None, true).unwrap(), Some(128 * mib));
    assert_eq!(resources(64 << 20, Some(-1), true).unwrap(), Some(-1));
    assert_eq!(resources(64 << 20, None, false).unwrap(), None);
    assert!(resources(64 << 20, Some(32 * mib), true).is_err());
}

#[test]
fn default_ulimits_apply_unless_the_container_sets_them() {
    let limit = |name: &str, value| (name.to_owned(), Ulimit { soft: value, hard: value });
    let host = HostInfo { default_ulimits: [limit("core", 1), limit("nofile", 2)].into(), ..host(true) };
    let spec = ContainerSpec { ulimits: [limit("nofile", 3)].into(), ..ContainerSpec::default() };

    let limits = resources::rlimits(&spec, &host).unwrap();
    assert_eq!(limits.iter().map(|limit| limit.hard()).collect::<Vec<_>>(), [1, 3]);
}

#[test]
fn cpuset_ranges_may_overlap_in_any_order() {
    assert_eq!(::cgroup::parse_cpuset("7,2-4,0-3,1,0-3"), Some([0, 1, 2, 3, 4, 7].into()));
}
