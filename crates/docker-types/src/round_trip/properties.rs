//! What a client writes, it reads back, and writing that again changes nothing.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use model::access::Role;
use model::confinement::CONFINED_LABEL;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use serde_json::{Value, json};

use super::tests::{read, read_as, submit};
use crate::container::{container_body, container_create, container_inspect};
use crate::convert;
use crate::json::from_value;
use crate::parse::swarm::{cluster_spec, config_spec, node_spec, secret_spec};

/// Generates variants of `sample`. A field whose name ends in `?` is optional, and one that ends in `*` is optional and
/// has some of its items, in any order. One that ends in `|` has one of its items, and is missing if that is `null`.
fn variants(sample: Value) -> BoxedStrategy<Value> {
    let Value::Object(fields) = sample else { return Just(sample).boxed() };
    let field = |(key, value): (String, Value)| {
        let items = value.as_array().cloned().unwrap_or_default();
        let count = items.len();
        let values = match key.chars().next_back() {
            Some('?') => prop_oneof![Just(Value::Null), variants(value)].boxed(),
            Some('|') => select(items).boxed(),
            Some('*') => {
                let some = subsequence(items, 0..=count).prop_shuffle();
                some.prop_map(|items| if items.is_empty() { Value::Null } else { Value::Array(items) }).boxed()
            }
            _ => variants(value),
        };
        (Just(key.trim_end_matches(['?', '|', '*']).to_owned()), values)
    };

    let fields: Vec<_> = fields.into_iter().map(field).collect();
    fields.prop_map(|fields| Value::Object(fields.into_iter().filter(|(_, it)| !it.is_null()).collect())).boxed()
}

fn labels() -> impl Strategy<Value = BTreeMap<String, String>> {
    btree_map("[a-zA-Z.]{1,8}", ".{0,8}", 0..3)
}

fn mounts() -> Value {
    json!([
        {"Type": "bind", "Source": "/usr", "Target": "/a/", "BindOptions": {"Propagation": "rprivate"}},
        {"Type": "volume", "Source": "data", "Target": "/b", "Consistency": "cached"},
        {"Type": "tmpfs", "Target": "/c"},
    ])
}

/// Generates specs that dockerd returns unchanged.
fn service() -> BoxedStrategy<Value> {
    let file = |name: &str| json!({"Name": name, "UID": "", "GID": "7", "Mode": 256});
    let secrets = ["a", "/run/secrets/b", "/c"].map(|it| json!({"File": file(it), "SecretID": "", "SecretName": "s"}));
    let configs = ["c", "d", "/e"].map(|it| json!({"File": file(it), "ConfigID": "", "ConfigName": "c"}));
    let ulimits = ["nofile", "core"].map(|name| json!({"Name": name, "Soft": 1, "Hard": 2}));
    let container = json!({
        "Image|": ["db", "docker.io/library/db:1"], "Isolation": "default", "Init|": [null, false, true],
        "Env*": ["Z=hunter2", "A=", "UNSET", "M=hunter2"], "Hosts*": ["10.0.0.1 a b", "0:0::1  c"],
        "Mounts*": mounts(), "Secrets*": secrets, "Configs*": configs, "Ulimits*": ulimits,
        "CapabilityAdd*": ["syslog", "CAP_SYSLOG", "ALL"], "StopGracePeriod|": [null, 0, 10_000_000_000_u64],
        "DNSConfig?": {"Search*": ["a", "b"]}, "Healthcheck?": {"Test?": ["CMD", "x"], "Retries?": 2},
        "Privileges?": {"NoNewPrivileges": false, "Seccomp?": {"Mode|": ["default", "unconfined"]}},
    });

    let options = json!({"com.docker.network.endpoint.ifname": "lan", "other": "1"});
    let task = json!({
        "ContainerSpec": container, "ForceUpdate": 0, "Runtime": "container", "LogDriver?": {"Name?": "local"},
        "Resources?": {"Limits?": {"Pids|": [null, -1, 9]}, "Reservations?": {"NanoCPUs?": 4}},
        "RestartPolicy?": {"Condition|": ["any", "none"], "MaxAttempts": 0, "Window?": 0},
        "Placement?": {"Constraints*": ["node.role == manager", "node.labels.a!=b"]},
        "Networks|": [null, [{"Target": "host"}], [{"Target": "back"}], [{"Target": "back", "DriverOpts": options}]],
    });

    let rolling = json!({"Parallelism|": [0, 1], "Delay?": 3, "FailureAction": "pause", "Monitor?": 5_000_000_000_u64,
        "MaxFailureRatio|": [0.0, 0.1, 0.123_456_7], "Order": "stop-first"});
    let ports = [80, 81, 82].map(|port| json!({"Protocol": "tcp", "TargetPort": port, "PublishMode": "ingress"}));
    variants(json!({
        "Name": "db", "Labels": {"Resources?": ""}, "TaskTemplate": task, "Mode": {"Replicated": {"Replicas|": [0, 3]}},
        "EndpointSpec?": {"Mode": "vip", "Ports*": ports}, "UpdateConfig?": rolling, "RollbackConfig?": rolling,
    }))
}

fn container() -> BoxedStrategy<Value> {
    let ulimits = ["nofile", "core"].map(|name| json!({"Name": name, "Soft": 1, "Hard": 2}));
    let host = json!({
        "Init|": [null, false, true], "Ulimits*": ulimits, "Mounts*": mounts(), "Binds*": ["/x:/x:rw", "data:/y"],
        "Devices*": [{"PathOnHost": "/dev/null", "PathInContainer": "", "CgroupPermissions": ""}],
        "CapAdd*": ["syslog", "CAP_CHOWN"], "Tmpfs?": {"/t|": ["", "size=1024k"]}, "CpuShares?": 2,
        "LogConfig": {"Type": "local"},
    });
    variants(json!({"Image": "app", "Env*": ["Z=1", "A=", "UNSET"], "Cmd*": ["a", "b"], "HostConfig": host}))
}

/// Creates a container, and returns its settings in the form of a request.
fn recreate(body: &Value) -> Value {
    let request = container_create(container_body(body).unwrap(), &mut Vec::new()).unwrap();
    let api::node::CreateContainerRequest { spec, network, ports, attach_config, .. } = request;
    let container = api::node::Container { spec, network, ports, attach_config, ..Default::default() };
    let inspect = container_inspect(&container, &Default::default()).unwrap();

    let mut shown = json!(inspect.config);
    shown["HostConfig"] = json!(inspect.host_config);
    shown
}

fn assert_contains(shown: &Value, written: &Value) {
    match written {
        Value::Object(fields) => fields.iter().for_each(|(key, value)| assert_contains(&shown[key], value)),
        _ => assert_eq!(shown, written),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn service_reads_back_after_create_and_update(documents in vec(service(), 2)) {
        let mut current = None;
        for written in documents {
            let stored = submit(written.clone(), current.as_ref()).unwrap();
            prop_assert_eq!(read(&stored), written);
            prop_assert!(!stored.verbatim.contains("hunter2"));
            prop_assert_eq!(submit(read(&stored), Some(&stored)).unwrap(), stored.clone());

            let mut with_defaults = read(&stored);
            super::insert_defaults(&mut with_defaults, &stored);
            prop_assert!(submit(with_defaults, Some(&stored)).unwrap().has_same_settings(&stored));
            current = Some(stored);
        }
    }

    #[test]
    fn only_a_deployer_reads_its_service_without_the_confined_label(written in service()) {
        let mut stored = submit(written.clone(), None).unwrap();
        stored.labels.insert(CONFINED_LABEL.into(), "shop".into());
        prop_assert_eq!(read_as(Role::Deployer, &stored), written);

        let updated_by_admin = submit(read(&stored), Some(&stored)).unwrap();
        prop_assert!(updated_by_admin.labels.contains_key(CONFINED_LABEL));
    }

    #[test]
    fn record_of_another_service_changes_no_setting(own in service(), other in service()) {
        let mut stored = submit(own, None).unwrap();
        stored.verbatim = submit(other, None).unwrap().verbatim;
        prop_assert!(submit(read(&stored), Some(&stored)).unwrap().has_same_settings(&stored));
    }

    #[test]
    fn container_reads_back(written in container()) {
        let shown = recreate(&written);
        assert_contains(&shown, &written);
        prop_assert_eq!(recreate(&shown), shown);
    }

    #[test]
    fn secret_and_config_read_back(labels in labels(), data in vec(any::<u8>(), 1..9), is_template in any::<bool>()) {
        let meta = model::Meta::default();
        let mut written = json!({"Name": "a", "Labels": labels});
        if is_template {
            written["Templating"] = json!({"Name": "golang"});
        }
        let without_data = written.clone();
        written["Data"] = STANDARD.encode(data).into();

        let spec = secret_spec(from_value(&written).unwrap()).unwrap();
        let secret = model::Secret { id: model::SecretId::from_random(1), meta, spec, superseded: false };
        prop_assert_eq!(json!(convert::secret(&secret).spec), without_data);

        let spec = config_spec(from_value(&written).unwrap()).unwrap();
        let config = model::Config { id: model::ConfigId::from_random(1), meta, spec, superseded: false };
        prop_assert_eq!(json!(convert::config(&config).spec), written);
    }

    #[test]
    fn node_reads_back(labels in labels(), name in "[a-z]{1,8}", role in select(vec!["worker", "manager"])) {
        let written = json!({"Name": name, "Labels": labels, "Role": role, "Availability": "drain"});
        let id = model::NodeId::from_random(1);
        let mut node = model::Node::new(id, Default::default(), Default::default(), model::NodeState::Ready);

        node.spec = node_spec(from_value(&written).unwrap()).unwrap();
        prop_assert_eq!(json!(convert::node(&node, &[], "", &[]).spec), written);
    }

    #[test]
    fn swarm_reads_back(labels in labels(), numbers in vec(1..u32::MAX, 6)) {
        let raft = json!({"SnapshotInterval": numbers[0], "KeepOldSnapshots": numbers[1],
            "LogEntriesForSlowFollowers": numbers[2], "ElectionTick": numbers[3], "HeartbeatTick": numbers[4]});
        let written = json!({"Labels": labels, "Raft": raft, "Dispatcher": {"HeartbeatPeriod": numbers[5]}});
        let mut cluster = model::Cluster::new(model::ClusterId::from_random(1), Default::default(), Vec::new());

        cluster.spec = cluster_spec(&from_value(&written).unwrap(), &cluster.spec).unwrap();
        let shown = convert::cluster_info(&cluster, false).spec;
        assert_contains(&json!(shown), &written);
        prop_assert_eq!(cluster_spec(&shown, &cluster.spec).unwrap(), cluster.spec);
    }
}
