use std::collections::BTreeSet;

use agent::conditions::{Capacity, Disk};
use model::Protocol;
use model::ipam::{AddressSpace, default_pools};
use net::nft::ForwardPolicy;

use super::Level::{Error, Skipped, Warning};
use super::facts::{self, Facts, FileSystem, Owner, Port, PortUse, Subnets, Unknown};
use super::judge::{FEATURES, judge};
use super::{DaemonState, Level, Settings};

fn subnets(routes: &[&str]) -> Subnets {
    let avoided = routes.iter().map(|route| route.parse().unwrap()).collect();
    let space = AddressSpace { pools: default_pools(), taken: Vec::new(), avoided };
    Subnets { host: space.avoided.iter().map(|subnet| (*subnet, "eth0".to_owned())).collect(), space }
}

fn healthy() -> Facts {
    let options = FEATURES.iter().flat_map(|feature| feature.2).map(|option| option.0).chain(["CGROUP_BPF"]);
    let lines: Vec<_> = options.map(|option| format!("CONFIG_{option}=y")).collect();
    let disk = Disk { bytes: Capacity { free: 50 << 30, total: 100 << 30 }, inodes: Capacity::default() };

    Facts {
        kernel: (5, 10),
        kernel_config: Ok(lines.join("\n")),
        modules: ["veth".to_owned()].into(),
        capabilities: ["SYS_ADMIN", "NET_ADMIN"].into(),
        conntrack: Some((1, 1000)),
        unified_cgroups: true,
        delegation_remedy: None,
        controllers: ["cpu", "cpuset", "memory", "pids", "io"].map(String::from).into(),
        swap_accounting: true,
        file_system: Ok(FileSystem {
            magic: 0xef53,
            is_directory: true,
            is_read_only: false,
            lacks_entry_types: false,
            disk,
        }),
        damage: Ok(None),
        rootless_problems: Vec::new(),
        is_pasta_outdated: false,
        is_root_private: false,
        is_clock_synchronized: Ok(true),
        device_prefix: None,
        firewall: Ok(ForwardPolicy::default()),
        ports_with_rule: Default::default(),
        ports: vec![Port {
            usage: PortUse::Proxy,
            protocol: Protocol::Tcp,
            number: 80,
            owners: Vec::new(),
            denial: None,
        }],
        subnets: Ok(subnets(&["192.168.1.0/24"])),
    }
}

/// Returns the levels of the problems that a change to a healthy host causes.
fn problems(change: impl FnOnce(&mut Settings, &mut Facts)) -> Vec<Level> {
    let mut settings = Settings {
        daemon: DaemonState::Stopped,
        data_dir: "/var/lib/orca".into(),
        pools: Vec::new(),
        networks: Vec::new(),
        proxy_ports: vec![80],
        is_in_cluster: false,
        rootless: None,
    };
    let mut facts = healthy();
    change(&mut settings, &mut facts);

    let checks = judge(&settings, &facts);
    for check in &checks {
        assert_eq!(check.finding.advice.is_none(), check.level == Level::Ok, "{check:?}");
    }
    checks.into_iter().map(|check| check.level).filter(|level| *level != Level::Ok).collect()
}

#[test]
fn only_problems_that_stop_containers_are_errors() {
    assert!(problems(|_, _| {}).is_empty());
    assert_eq!(problems(|_, facts| facts.kernel = (5, 4)), [Error]);
    assert_eq!(problems(|_, facts| facts.capabilities.clear()), [Error; 2]);
    assert_eq!(problems(|_, facts| facts.damage = Ok(Some("node.json is empty".into()))), [Error]);
    assert_eq!(problems(|_, facts| facts.conntrack = Some((999, 1000))), [Warning]);
    assert_eq!(problems(|_, facts| facts.is_clock_synchronized = Ok(false)), [Warning]);
    assert_eq!(problems(|_, facts| facts.ports[0].denial = Some("only root".into())), [Warning]);
    assert_eq!(problems(|_, facts| facts.firewall = Err(Unknown::NeedsRoot)), [Skipped]);
    assert_eq!(problems(|settings, _| settings.daemon = DaemonState::Denied), [Skipped]);
}

#[test]
fn kernel_option_must_be_built_in_or_have_its_module() {
    let with = |from: &str, to: &str| {
        problems(|_, facts| facts.kernel_config = facts.kernel_config.clone().map(|text| text.replace(from, to)))
    };
    assert!(with("VETH=y", "VETH=m").is_empty());
    assert_eq!(with("BRIDGE=y", "BRIDGE=m"), [Warning]);
    assert_eq!(with("BRIDGE=y", "BRIDGE_NETFILTER=y"), [Error]);
    assert_eq!(with("CONFIG_USER_NS=y", "# CONFIG_USER_NS is not set"), [Warning]);

    let installed = facts::installed_modules("kernel/a-b.ko.xz: kernel/c.ko.xz\nkernel/net/veth.ko:\n");
    assert_eq!(installed, BTreeSet::from(["a_b", "veth"].map(String::from)));
}

#[test]
fn needed_controllers_depend_on_the_cgroup_version() {
    assert_eq!(problems(|_, facts| facts.controllers.retain(|name| name != "memory")), [Warning]);
    assert_eq!(problems(|_, facts| facts.unified_cgroups = false), [Warning, Warning, Error]);
}

#[test]
fn data_directory_needs_a_suitable_file_system_with_space() {
    let with = |change: fn(&mut FileSystem)| problems(|_, facts| change(facts.file_system.as_mut().unwrap()));
    assert_eq!(with(|it| it.magic = libc::NFS_SUPER_MAGIC as u32), [Error]);
    assert_eq!(with(|it| it.magic = libc::TMPFS_MAGIC as u32), [Warning]);
    assert_eq!(with(|it| it.is_read_only = true), [Error]);
    assert_eq!(with(|it| it.lacks_entry_types = true), [Error]);
    assert_eq!(with(|it| it.disk.bytes.free = 1 << 30), [Warning]);
    assert_eq!(with(|it| it.disk.bytes.free = 1 << 20), [Error]);
    assert_eq!(with(|it| it.disk.inodes.total = 1000), [Error]);
}

#[test]
fn missing_data_directory_is_inspected_through_its_ancestor() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("lib/orca");
    assert!(facts::file_system(&data_dir).unwrap().is_directory);

    std::fs::write(dir.path().join("lib"), "").unwrap();
    assert!(!facts::file_system(&data_dir).unwrap().is_directory);
}

#[test]
fn blocking_firewall_is_an_error_once_it_can_be_fixed() {
    let with = |prefix: Option<&str>| {
        problems(|_, facts| {
            facts.device_prefix = prefix.map(String::from);
            facts.firewall.as_mut().unwrap().blocking.insert("firewalld filter_FORWARD".into());
        })
    };
    assert_eq!(with(None), [Warning]);
    assert_eq!(with(Some("oabcdef")), [Error]);
}

#[test]
fn default_denial_is_a_warning_only_while_a_port_has_no_rule() {
    let with_rule_for = |number: u16| {
        problems(|_, facts| {
            facts.firewall.as_mut().unwrap().default_deny_input.insert("ip filter INPUT".into());
            facts.ports_with_rule.insert(number);
        })
    };
    assert_eq!(with_rule_for(22), [Warning]);
    assert!(with_rule_for(80).is_empty());
}

#[test]
fn own_ports_are_no_conflict() {
    let with = |owner: Owner| problems(|_, facts| facts.ports[0].owners = vec![Owner::Orca, owner]);
    assert!(with(facts::process_owner(7, "/usr/bin/orca\0daemon\0")).is_empty());
    assert_eq!(with(facts::process_owner(7, "nginx: master process /opt/orca\0")), [Warning]);
    assert_eq!(with(Owner::Hidden), [Skipped]);
}

#[test]
fn overlaps_count_unless_the_daemon_avoids_them() {
    let with = |routes: &[&str], network: Option<&str>| {
        problems(|settings, facts| {
            settings.networks.extend(network.map(|subnet| ("front".to_owned(), subnet.parse().unwrap())));
            facts.subnets = Ok(subnets(routes));
        })
    };
    assert!(with(&["172.17.0.0/16"], None).is_empty());
    assert_eq!(with(&["172.16.0.0/12", "192.168.0.0/16"], None), [Error]);
    assert_eq!(with(&["10.128.0.0/20"], None), [Warning]);
    assert_eq!(with(&["10.7.1.0/24"], Some("10.7.0.0/16")), [Warning]);
    assert_eq!(with(&["10.7.1.5/32"], Some("10.7.0.0/16")), [Error]);
}

#[test]
fn root_mount_without_a_peer_group_is_private() {
    let table =
        |tags: &str| format!("22 1 8:1 / / rw {tags}- ext4 /dev/sda1 rw\n23 22 0:5 / /dev rw shared:2 - tmpfs dev rw");
    assert!(super::facts::is_root_private(&table("").as_str().into()));
    assert!(!super::facts::is_root_private(&table("shared:1 ").as_str().into()));
}
