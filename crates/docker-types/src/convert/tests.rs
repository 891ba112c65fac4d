//! Checks key order and the choice between `null`, an empty value and an omitted field.

use api::node::{Container, Event, Image};
use api::swarm::GetSwarmResponse;
use api::types::{ContainerPhase, ContainerStatus, PortSpec};
use model::{Healthcheck, ServiceMode, ServiceSpec};
use serde_json::{Value as Json, json};

use super::*;
use crate::container::container_inspect;

fn keys(object: &Json) -> String {
    object.as_object().unwrap().keys().cloned().collect::<Vec<_>>().join(" ")
}

#[test]
fn container_config_copies_image_values_unchanged() {
    let config = r#"{"config":{"Cmd":"sh","Healthcheck":{"Retries":0,"Test":[]}}}"#;
    let image = Image { config_json: config.into(), ..Image::default() };
    let object = json!(container_inspect(&Container::default(), &image).unwrap());
    assert_eq!(
        object["Config"].to_string(),
        concat!(
            r#"{"Hostname":"","Domainname":"","User":"","AttachStdin":false,"AttachStdout":false,"#,
            r#""AttachStderr":false,"Tty":false,"OpenStdin":false,"StdinOnce":false,"Env":null,"Cmd":"sh","#,
            r#""Healthcheck":{"Retries":0,"Test":[]},"Image":"","Volumes":null,"WorkingDir":"","Entrypoint":null,"#,
            r#""OnBuild":null,"Labels":{}}"#,
        )
    );
    assert!(keys(&object).ends_with("ExecIDs HostConfig GraphDriver Mounts Config NetworkSettings"));
    assert!(keys(&object["HostConfig"]).contains("ShmSize Runtime Isolation CpuShares Memory"));
}

#[test]
fn ports_keep_their_order_and_unpublished_ports_are_null() {
    let port = |target, published| PortSpec { target, published, host_ip: Some("::1".into()), ..PortSpec::default() };
    let container = Container {
        ports: vec![port(90, Some(9000)), port(80, None)],
        status: Some(ContainerStatus { phase: ContainerPhase::Running.into(), ..ContainerStatus::default() }),
        ..Container::default()
    };
    let object = json!(container_inspect(&container, &Image::default()).unwrap());
    assert_eq!(
        object["NetworkSettings"]["Ports"].to_string(),
        r#"{"90/tcp":[{"HostIp":"::1","HostPort":"9000"}],"80/tcp":null}"#
    );
}

#[test]
fn service_spec_omits_empty_values_but_keeps_explicit_zeros() {
    let mut spec = ServiceSpec { mode: ServiceMode::Global, ..ServiceSpec::default() };
    spec.container.command = Some(Vec::new());
    spec.container.hostname = Some(String::new());
    spec.container.healthcheck = Some(Healthcheck::default());
    spec.container.oom_score_adj = Some(0);
    let object = json!(service_spec(&spec, &[]));
    assert_eq!(object["Mode"].to_string(), r#"{"Global":{}}"#);
    assert_eq!(object["TaskTemplate"]["ContainerSpec"].to_string(), r#"{"OomScoreAdj":0,"Isolation":"default"}"#);
    assert_eq!(object["TaskTemplate"].get("Resources"), None);
}

#[test]
fn inactive_swarm_has_null_managers_and_no_counts() {
    assert_eq!(
        json!(swarm_info(&GetSwarmResponse::default())).to_string(),
        concat!(
            r#"{"NodeID":"","NodeAddr":"","LocalNodeState":"inactive","ControlAvailable":false,"Error":"","#,
            r#""RemoteManagers":null}"#,
        )
    );
}

#[test]
fn only_container_and_image_events_have_legacy_fields() {
    let message = |kind: &str| json!(event_message(&Event { r#type: kind.into(), ..Event::default() }));
    assert_eq!(keys(&message("image")), "Type Action Actor scope time timeNano status id");
    assert_eq!(keys(&message("service")), "Type Action Actor scope time timeNano");
    assert_eq!(message("service")["scope"], "swarm");
}
