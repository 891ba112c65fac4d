use model::compose_label::{CONFIG_HASH, DEPENDS_ON, PROJECT, SERVICE};
use serde_json::json;

use super::*;

fn container(name: &str, host: Value) -> Container {
    Container(json!({
        "Id": format!("id-{name}"),
        "Name": format!("/{name}"),
        "State": { "Running": true },
        "Config": {
            "Image": "app",
            "Env": ["PASSWORD=hunter2"],
            "Labels": { PROJECT: "shop", SERVICE: name, CONFIG_HASH: "1" },
        },
        "HostConfig": host,
        "Mounts": [{ "Type": "volume", "Name": "data", "Driver": "local", "Destination": "/data", "RW": true }],
    }))
}

fn host(root: &str, containers: Vec<Container>) -> Inventory {
    Inventory { info: json!({ "DockerRootDir": root }), containers, ..Inventory::default() }
}

fn docker(containers: Vec<Container>) -> Inventory {
    let volume = json!({ "Name": "data", "Driver": "local", "Mountpoint": "/docker/volumes/data/_data" });
    Inventory { volumes: vec![volume], ..host("/docker", containers) }
}

fn plan_with(docker: &Inventory, orca: &Inventory, free: u64) -> Plan {
    let disks = Disks { free, sizes: [("/docker/volumes/data/_data".into(), 100)].into(), ..Disks::default() };
    Plan::new(&Facts { docker, orca, disks: &disks, copied: &BTreeMap::new() })
}

fn plan(docker: &Inventory) -> Plan {
    plan_with(docker, &host("/orca", Vec::new()), 100)
}

fn assert_blocked(plan: &Plan, reason: &str) {
    assert!(plan.blockers.iter().any(|it| it.contains(reason)), "{:?}", plan.blockers);
}

#[test]
fn dependencies_start_first_and_are_referred_to_by_name() {
    let mut web = container("web", json!({}));
    web.0["Config"]["Labels"][DEPENDS_ON] = json!("db:service_healthy:false");
    let side = container("side", json!({ "NetworkMode": "container:id-web" }));
    let plan = plan(&docker(vec![side, web, container("db", json!({}))]));

    let order: Vec<_> = plan.containers.iter().map(|it| (it.member.name.as_str(), it.member.is_awaited)).collect();
    assert_eq!(order, [("db", true), ("web", false), ("side", false)]);
    assert_eq!(plan.containers[2].request["HostConfig"]["NetworkMode"], "container:web");
}

#[test]
fn published_ports_are_listed_for_the_firewall_check() {
    let mut dns = container("dns", json!({}));
    dns.0["NetworkSettings"] = json!({ "Ports": {
        "53/udp": [{ "HostIp": "0.0.0.0", "HostPort": "5353" }, { "HostIp": "::", "HostPort": "5353" }],
        "80/tcp": null,
    }});

    let ports = plan(&docker(vec![dns])).ports;
    let listed: Vec<_> = ports.iter().map(|it| format!("{} {}/{}", it.container, it.address, it.protocol)).collect();
    assert_eq!(listed, ["dns 0.0.0.0:5353/udp", "dns [::]:5353/udp"]);
}

#[test]
fn plugin_volume_moves_without_a_copy_if_orca_has_the_plugin() {
    let mut docker = docker(Vec::new());
    docker.volumes[0]["Driver"] = json!("san");
    assert!(plan(&docker).volumes.is_empty());

    let mut orca = Inventory { volumes: docker.volumes.clone(), ..host("/orca", Vec::new()) };
    orca.info["Plugins"] = json!({ "Volume": ["local", "san"] });
    let plan = plan_with(&docker, &orca, 100);

    assert!(plan.blockers.is_empty(), "{:?}", plan.blockers);
    assert_eq!(plan.volumes[0].request["Driver"], "san");
    assert_eq!(plan.volumes[0].source, None);
}

#[test]
fn mounts_lead_to_the_copies() {
    let plan = plan(&docker(vec![container("db", json!({ "Binds": ["/docker/volumes:/all:ro", "/srv:/srv"] }))]));

    let host = &plan.containers[0].request["HostConfig"];
    assert_eq!(host["Binds"], json!(["/orca/volumes:/all:ro", "/srv:/srv"]));
    assert_eq!(host["Mounts"], json!([{ "Type": "volume", "Source": "data", "Target": "/data", "ReadOnly": false }]));
}

#[test]
fn volume_is_not_split_between_the_daemons() {
    for settings in [json!({ "AutoRemove": true }), json!({ "LogConfig": { "Type": "splunk" } })] {
        let mut docker = docker(vec![container("job", settings)]);
        assert!(plan(&docker).containers.is_empty());
        assert!(plan(&docker).volumes.is_empty());
        assert!(plan(&docker).blockers.is_empty());

        docker.containers.push(container("db", json!({})));
        assert_blocked(&plan(&docker), "stop job");
    }
}

#[test]
fn volume_with_a_device_is_not_copied() {
    let mut docker = docker(Vec::new());
    docker.volumes[0]["Options"] = json!({ "type": "nfs", "device": ":/export" });

    assert_eq!(plan(&docker).volumes[0].source, None);
    assert_eq!(plan(&docker).volumes[0].request["DriverOpts"]["device"], ":/export");
}

#[test]
fn only_a_volume_from_an_earlier_attempt_is_overwritten() {
    let docker = docker(Vec::new());
    let mut orca = Inventory { volumes: vec![json!({ "Name": "data" })], ..host("/orca", Vec::new()) };
    assert_blocked(&plan_with(&docker, &orca, 100), "already has a volume data");

    orca.volumes = vec![request::volume(&docker.volumes[0], &docker, &orca)];
    assert!(plan_with(&docker, &orca, 100).blockers.is_empty());

    orca.containers.push(container("user", json!({})));
    assert_blocked(&plan_with(&docker, &orca, 100), "uses a volume named data");
}

#[test]
fn full_disk_and_remapped_users_block() {
    let mut docker = docker(Vec::new());
    assert_blocked(&plan_with(&docker, &host("/orca", Vec::new()), 99), "make room");

    docker.info["SecurityOptions"] = json!(["name=userns"]);
    assert_blocked(&plan(&docker), "remaps users");
}

#[test]
fn only_chosen_subnets_are_taken_from_docker() {
    for (subnet, handovers) in [("172.20.0.0/16", 0), ("172.20.0.0/24", 1)] {
        let ipam = json!({ "Config": [{ "Subnet": subnet, "Gateway": "172.20.0.1" }] });
        let network = json!({ "Name": "back", "Driver": "bridge", "Scope": "local", "IPAM": ipam });
        assert_eq!(plan(&Inventory { networks: vec![network], ..docker(Vec::new()) }).handovers.len(), handovers);
    }
}

#[test]
fn plan_is_outdated_when_a_container_stops() {
    let mut docker = docker(vec![container("db", json!({}))]);
    let before = plan(&docker);
    assert!(before.is_equivalent(&plan(&docker)));

    docker.containers[0].0["State"]["Running"] = json!(false);
    assert!(!before.is_equivalent(&plan(&docker)));
}

#[test]
fn recorded_part_of_a_container_has_no_environment() {
    let plan = plan(&docker(vec![container("db", json!({}))]));
    assert!(!serde_json::to_string(&plan.containers[0].member).unwrap().contains("hunter2"));
}

#[test]
fn links_and_devices_lead_to_the_copies() {
    let mut docker = docker(vec![container("db", json!({ "Binds": ["/link:/data"] }))]);
    docker.containers[0].0["Mounts"] = json!([{ "Type": "bind", "Source": "/link", "RW": true }]);
    docker.volumes.push(json!({ "Name": "alias", "Driver": "local", "Options": { "device": "/link" } }));
    docker.real_paths.insert("/link".into(), "/docker/volumes/data/_data/sub".into());

    let moved = plan(&docker);
    assert!(moved.volumes[0].is_live);
    assert_eq!(moved.volumes[1].request["DriverOpts"]["device"], "/orca/volumes/data/_data/sub");
    assert_eq!(moved.containers[0].request["HostConfig"]["Binds"][0], "/orca/volumes/data/_data/sub:/data");

    docker.containers.push(container("job", json!({ "AutoRemove": true })));
    assert_blocked(&plan(&docker), "stop job");
}

#[test]
fn taken_default_subnet_needs_a_restart() {
    let bridge = |subnet: &str| json!({ "Name": "bridge", "Driver": "bridge", "Scope": "local", "IPAM": { "Config": [{ "Subnet": subnet }] } });
    let mut docker = docker(vec![container("db", json!({}))]);
    docker.containers[0].0["NetworkSettings"] = json!({ "Networks": { "bridge": {} } });
    docker.networks.push(bridge("172.18.0.0/16"));

    for (subnet, expected) in [("172.18.0.0/16", true), ("172.19.0.0/16", false)] {
        let orca = Inventory { networks: vec![bridge(subnet)], ..host("/orca", Vec::new()) };
        assert_eq!(plan_with(&docker, &orca, 100).needs_restart, expected);
    }
}

#[test]
fn random_ports_are_noted() {
    for (port, expected) in [("", true), ("8080", false)] {
        let web = container("web", json!({ "PortBindings": { "80/tcp": [{ "HostPort": port }] } }));
        assert_eq!(plan(&docker(vec![web])).notes.iter().any(|it| it.contains("random")), expected);
    }
}

#[test]
fn anonymous_volume_of_an_old_docker_stays_anonymous() {
    for (title, expected) in [("a".repeat(64), true), ("db".to_owned(), false)] {
        let mut docker = docker(Vec::new());
        docker.volumes[0]["Name"] = json!(title);
        assert_eq!(plan(&docker).volumes[0].request["Labels"]["com.docker.volume.anonymous"].is_string(), expected);
    }
}

#[test]
fn default_init_applies_only_where_docker_applies_it() {
    for (host, expected) in
        [(json!({}), true), (json!({ "Init": false }), false), (json!({ "PidMode": "host" }), false)]
    {
        let mut plan = plan(&docker(vec![container("db", host)]));
        plan.use_init_by_default();
        assert_eq!(plan.containers[0].request["HostConfig"]["Init"] == true, expected);
    }
}

#[test]
fn log_collector_starts_before_its_clients() {
    let mut log = container("log", json!({}));
    log.0["Mounts"] = json!([]);
    let plan = plan(&docker(vec![container("db", json!({ "LogConfig": { "Type": "fluentd" } })), log]));

    assert_eq!(plan.containers[1].member.name, "db");
}

#[test]
fn restrictions_of_the_default_network_must_apply_in_orca() {
    let daemon = |icc, ip: [u8; 4]| {
        let options = model::DriverOptions::of_default_bridge(None, 1500, icc, true, ip.into());
        let bridge = json!({ "Name": "bridge", "Scope": "local", "Driver": "bridge", "Options": options });
        Inventory { networks: vec![bridge], ..Inventory::default() }
    };
    let open = daemon(true, [0; 4]);
    let closed = daemon(false, [127, 0, 0, 1]);

    assert_eq!(json!(plan_with(&closed, &open, 100).missing_settings), json!({ "ip": "127.0.0.1", "icc": false }));
    assert!(plan_with(&closed, &closed, 100).missing_settings.is_empty());
    assert!(plan_with(&open, &closed, 100).missing_settings.is_empty());

    let mut app = container("app", json!({ "Links": ["/db:/app/db"] }));
    app.0["NetworkSettings"] = json!({ "Networks": { "bridge": {} } });
    let linked = Inventory { networks: closed.networks, ..docker(vec![app, container("db", json!({}))]) };
    assert_blocked(&plan(&linked), "app has links");
}
