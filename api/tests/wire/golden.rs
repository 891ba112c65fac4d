//! Checks that the encoding of every version, stored as hex in `tests/golden/NAME-VERSION.hex`, still decodes to the
//! same value.
//!
//! Never change a golden file. After a protocol change (a new field or variant):
//! 1. Give the new field its default in the samples of older versions, so that their files still match.
//! 2. Add a sample that sets the field, and save the hex that the failing test prints as the next version's file.
//! 3. Append both to the list below.

use std::fmt::Debug;

use api::types;
use prost::Message;

use super::samples;

/// Checks each version's hex against its expected value. `versions` is ordered oldest first.
fn assert_golden<M, W>(name: &str, versions: Vec<(&str, M)>)
where
    W: Message + Default + From<M>,
    M: TryFrom<W, Error = api::Error> + Clone + PartialEq + Debug,
{
    let last = versions.len();
    for (version, (hex, sample)) in (1..).zip(versions) {
        let file = format!("tests/golden/{name}-{version}.hex");
        let golden = from_hex(hex);
        let now = W::from(sample.clone()).encode_to_vec();
        let advice = format!(
            "Did the protocol change? {file} must not change, because released versions write these bytes. Keep field numbers and types, and add a version as described in tests/wire/golden.rs. The sample now encodes as\n{}",
            to_hex(&now)
        );
        let value = W::decode(golden.as_slice()).map_err(|error| error.to_string());
        let value = value.and_then(|wire| M::try_from(wire).map_err(|error| error.to_string()));
        match value {
            Ok(value) => assert!(value == sample, "{file} decodes to a different value: {value:#?}\n{advice}"),
            Err(error) => panic!("{file} cannot be read: {error}\n{advice}"),
        }
        // Older samples may encode differently today, but the newest must match its file exactly.
        assert!(version != last || now == golden, "the encoding of {name} differs from {file}.\n{advice}");
    }
}

fn from_hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    assert!(digits.len().is_multiple_of(2), "a golden file has an odd number of hex digits");
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.chunks(2).map(byte).collect()
}

fn to_hex(bytes: &[u8]) -> String {
    let line = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    bytes.chunks(32).map(line).collect::<Vec<_>>().join("\n")
}

#[test]
fn service_specs_match_golden_files() {
    let prefixed = model::ServiceSpec { container_prefix: Some("shop_web_".into()), ..samples::service_spec() };
    let mut templated = samples::service_spec();
    templated.container.secrets.iter_mut().for_each(|file| file.template = true);
    templated.container.configs.iter_mut().for_each(|file| file.template = true);
    let versions = vec![
        (include_str!("../golden/service_spec-1.hex"), samples::service_spec()),
        (include_str!("../golden/service_spec-2.hex"), prefixed),
        (include_str!("../golden/service_spec-3.hex"), templated),
    ];
    assert_golden::<model::ServiceSpec, types::ServiceSpec>("service_spec", versions);
}

#[test]
fn tasks_match_golden_files() {
    let versions = vec![
        (include_str!("../golden/task-1.hex"), samples::task()),
        (include_str!("../golden/task-2.hex"), model::Task { volumes_since: Some(21), ..samples::task() }),
    ];
    assert_golden::<model::Task, types::Task>("task", versions);
}

#[test]
fn assignments_diffs_match_golden_files() {
    let versions = vec![
        (include_str!("../golden/assignments_diff-1.hex"), samples::assignments_diff()),
        (include_str!("../golden/assignments_diff-2.hex"), samples::mesh_diff()),
        (include_str!("../golden/assignments_diff-3.hex"), samples::images_diff()),
        (include_str!("../golden/assignments_diff-4.hex"), samples::peer_endpoints_diff()),
    ];
    assert_golden::<model::AssignmentsDiff, types::AssignmentsDiff>("assignments_diff", versions);
}

#[test]
fn attach_config_has_a_stable_encoding() {
    let config = model::AttachConfig {
        stdin_once: Some(false),
        verbatim: "{}".into(),
        rows: 24,
        columns: 80,
        ..Default::default()
    };
    let bytes = from_hex("2800 32027b7d 3818 4050");
    assert_eq!(types::AttachConfig::from(config.clone()).encode_to_vec(), bytes);
    assert_eq!(model::AttachConfig::from(types::AttachConfig::decode(bytes.as_slice()).unwrap()), config);
}

/// Covers the fields of requests and responses that have no model type.
#[test]
fn rpc_fields_have_stable_encodings() {
    macro_rules! assert_field {
        ($module:ident::$message:ident, $field:ident: $value:expr, $hex:literal) => {
            let message = api::$module::$message { $field: $value, ..Default::default() };
            assert_eq!(to_hex(&message.encode_to_vec()), $hex, stringify!($field));
        };
    }
    assert_field!(files::CommitRequest, config_json: Some("{}".into()), "3a027b7d");
    assert_field!(files::CopyToHeader, chown_to_user: true, "3801");
    assert_field!(node::LogsRequest, until_exit: true, "5001");
    assert_field!(image::Credentials, registry_token: Some("t".into()), "220174");
    assert_field!(swarm::RestoreResponse, users: vec!["a".into()], "2a0161");
}

/// Pins the enum numbers, because the samples cannot cover every variant. Names are listed in numeric order from 0.
#[test]
fn enum_numbers_are_stable() {
    macro_rules! assert_numbers {
        ($($name:ident $prefix:literal $variants:literal)+) => {$(
            let values = (0..).map_while(|number| types::$name::try_from(number).ok());
            let names: Vec<_> = values.filter_map(|value| value.as_str_name().strip_prefix($prefix)).collect();
            assert_eq!(names.join(" "), $variants, "{}: numbers are never reused, new ones come last", stringify!($name));
        )+};
    }
    assert_numbers! {
        NamespaceMode "NAMESPACE_MODE_" "PRIVATE HOST"
        CgroupnsMode "CGROUPNS_MODE_" "DEFAULT PRIVATE HOST"
        SystemdMode "SYSTEMD_MODE_" "DETECT NEVER ALWAYS"
        SeccompProfile "SECCOMP_PROFILE_" "DEFAULT UNCONFINED"
        Propagation "PROPAGATION_" "RPRIVATE PRIVATE RSHARED SHARED RSLAVE SLAVE"
        Health "HEALTH_" "NONE STARTING HEALTHY UNHEALTHY"
        RestartCondition "RESTART_CONDITION_" "NO ON_FAILURE ALWAYS UNLESS_STOPPED"
        LogDriver "LOG_DRIVER_" "JSON_FILE LOCAL NONE JOURNALD SYSLOG DEFAULT FLUENTD GELF"
        Protocol "PROTOCOL_" "TCP UDP SCTP"
        PublishMode "PUBLISH_MODE_" "INGRESS HOST"
        EndpointMode "ENDPOINT_MODE_" "VIP DNSRR CONTAINER"
        DependencyCondition "DEPENDENCY_CONDITION_" "SERVICE_STARTED SERVICE_HEALTHY SERVICE_COMPLETED_SUCCESSFULLY"
        NodeState "NODE_STATE_" "UNKNOWN READY DOWN"
        ContainerPhase "CONTAINER_PHASE_" "CREATED RUNNING PAUSED RESTARTING EXITED REMOVING DEAD"
        BackendProtocol "BACKEND_PROTOCOL_" "HTTP H2C"
        RouteTls "ROUTE_TLS_" "AUTO LOCAL OFF SECRETS"
        Promotion "PROMOTION_" "AUTO MANUAL"
        CanaryPhase "CANARY_PHASE_" "STARTING OBSERVING WAITING INCONCLUSIVE PROMOTED FAILED ABORTED"
        OverlapPolicy "OVERLAP_POLICY_" "SKIP QUEUE REPLACE"
        RunState "RUN_STATE_" "QUEUED RUNNING SUCCEEDED FAILED TIMED_OUT CANCELLED MISSED"
    }
}
