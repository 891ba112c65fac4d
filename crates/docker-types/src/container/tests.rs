use api::node::{Container, CreateContainerRequest, Image};
use model::{ContainerSpec, NetworkMode};
use serde_json::{Value, json};

use super::*;
use crate::parse::ValueError;

fn create(mut json: Value) -> Result<(CreateContainerRequest, Vec<String>), ValueError> {
    json["Image"] = "app".into();
    let mut warnings = Vec::new();
    Ok((container_create(container_body(&json).unwrap(), &mut warnings)?, warnings))
}

fn spec_of(json: Value) -> ContainerSpec {
    create(json).unwrap().0.spec.unwrap().try_into().unwrap()
}

#[test]
fn inspect_returns_what_was_sent() {
    let config = json!({
        "Env": ["Z=secret", "UNSET", "A="], "Cmd": ["a", "b"], "StdinOnce": true, "StopTimeout": -1,
        "Volumes": {"/a": {}}, "Healthcheck": {"Test": ["CMD", "x"], "Retries": 2}, "MacAddress": "02:00:00:00:00:01",
    });
    let host = json!({
        "Binds": ["/host:/a:rw,cached"], "Mounts": [{"Type": "volume", "Source": "data", "Target": "/b"}],
        "Tmpfs": {"/t": "size=3M"}, "CapAdd": ["net_admin"], "SecurityOpt": ["no-new-privileges:true"],
        "Memory": 1 << 30, "NanoCpus": 5, "Ulimits": [{"Name": "nofile", "Soft": 1, "Hard": 2}], "PidMode": "",
        "PortBindings": {"80/tcp": [{"HostIp": "::1", "HostPort": "0"}]}, "MaskedPaths": [], "ReadonlyPaths": [],
        "RestartPolicy": {"Name": "on-failure", "MaximumRetryCount": 3}, "ConsoleSize": [24, 80],
    });

    let mut body = config.clone();
    body["HostConfig"] = host.clone();
    let CreateContainerRequest { spec, network, ports, attach_config, .. } = create(body).unwrap().0;
    assert!(!attach_config.as_ref().unwrap().verbatim.contains("secret"));

    let container = Container { spec, network, ports, attach_config, ..Container::default() };
    let shown = json!(container_inspect(&container, &Image::default()).unwrap());
    for (section, sent) in [("Config", config), ("HostConfig", host)] {
        for (key, value) in sent.as_object().unwrap() {
            assert_eq!(&shown[section][key], value, "{key}");
        }
    }
}

#[test]
fn zero_values_mean_not_set() {
    let host = json!({"MemorySwappiness": -1, "PidsLimit": 0, "ShmSize": 0, "LogConfig": {"Type": ""}, "Init": null});
    let body = json!({"Cmd": [], "User": "", "Healthcheck": {"Interval": 0}, "HostConfig": host});
    assert_eq!(spec_of(body), ContainerSpec { image: "app".into(), ..ContainerSpec::default() });
    assert_eq!(spec_of(json!({"HostConfig": {"ConsoleSize": [], "Dns": [""]}})), spec_of(json!({})));
}

#[test]
fn keys_ignore_case_and_a_command_may_be_a_string() {
    let spec = spec_of(json!({"cmd": "a b", "entrypoint": [""], "hostconfig": {"memory": 7, "privileged": true}}));
    assert_eq!((spec.command, spec.entrypoint), (Some(vec!["a b".to_owned()]), Some(Vec::new())));
    assert_eq!((spec.resources.limits.memory, spec.privileged), (Some(7), true));
}

#[test]
fn network_mode_selects_the_first_endpoint() {
    let networks = |mode: &str, endpoints: Value| {
        let body = json!({"HostConfig": {"NetworkMode": mode}, "NetworkingConfig": {"EndpointsConfig": endpoints}});
        let mode = NetworkMode::try_from(create(body).ok()?.0.network.unwrap()).unwrap();
        Some(mode.attachments().iter().map(|spec| spec.network.as_str()).collect::<Vec<_>>().join(","))
    };
    assert_eq!(networks("default", json!({"default": {}})).unwrap(), "bridge");
    assert_eq!(networks("b", json!({"a": null, "b": {}})).unwrap(), "b,a");
    assert_eq!(networks("", json!({"a": {}})).unwrap(), "a");
    assert_eq!(networks("host", json!({"host": {}})).unwrap(), "");
    assert_eq!(networks("host", json!({"a": {}})), None);
}

#[test]
fn volume_driver_does_not_apply_to_mounts() {
    let host = json!({"VolumeDriver": "san", "Binds": ["data:/a"], "Mounts": [{"Type": "volume", "Target": "/b"}]});
    let spec = spec_of(json!({"Volumes": {"/c": {}}, "HostConfig": host}));

    assert_eq!(spec.mounts.len(), 3);
    assert_eq!(Vec::from_iter(spec.volume_plugins()), ["san", "san"]);
}

#[test]
fn unsupported_settings_are_rejected_or_reported() {
    for (host, expected) in [
        (json!({"StorageOpt": {"size": "1G"}}), "StorageOpt"),
        (json!({"VolumeDriver": "vieux/sshfs", "Binds": ["data:/a"]}), "plugin"),
        (json!({"MaskedPaths": ["secret"]}), "absolute path"),
        (json!({"NanoCpus": -1}), "range of CPUs"),
        (json!({"Binds": ["./etc:/a"]}), "absolute path"),
        (json!({"Binds": ["/x:/a/"], "Tmpfs": {"/a": ""}}), "Duplicate mount point"),
        (json!({"Mounts": [{"Type": "tmpfs", "Target": "/a", "VolumeOptions": {"NoCopy": true}}]}), "VolumeOptions"),
        (json!({"PortBindings": {"1-65535/tcp": []}}), "too many"),
    ] {
        let error = create(json!({"HostConfig": host})).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert!(create(json!({"HostConfig": {"CpuCount": 2}})).unwrap().1[0].starts_with("CpuCount"));
}

#[test]
fn inspect_of_a_replacement_is_a_request_for_the_same_volumes() {
    let host = json!({"RestartPolicy": {"Name": "always"}, "LogConfig": {"Type": "local"}});
    let mut spec = spec_of(json!({"Volumes": {"/own": {}}, "HostConfig": host}));
    spec.restart.max_attempts = Some(3);
    let point = |name: &str| api::node::MountPoint {
        kind: "volume".into(),
        name: name.into(),
        target: format!("/{name}"),
        ..Default::default()
    };
    let container = Container {
        spec: Some(spec.into()),
        task: Some(Default::default()),
        labels: [(model::compose_label::REPLACE.to_owned(), "db-1".to_owned())].into(),
        mounts: vec![point("own"), point("image")],
        ..Container::default()
    };

    let shown = container_inspect(&container, &Image::default()).unwrap();
    let copy = spec_of(json!({"Volumes": shown.config.volumes, "HostConfig": shown.host_config}));
    assert_eq!(Vec::from_iter(copy.mounts.iter().map(model::Mount::exclusive_volume)), [Some("own"), Some("image")]);
}
