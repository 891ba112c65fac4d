//! Schema for `deploy`, `develop`, lifecycle hooks and device requests.

use super::rule::Rule::{OneOf, Typed};
use super::rule::*;
use super::shape::Shape;
use super::values::*;

pub const DEPLOY: Rule = object(&[
    ("mode", TEXT),
    ("replicas", OPTIONAL_INTEGER),
    ("labels", LABELS),
    ("update_config", UPDATE),
    ("rollback_config", UPDATE),
    ("resources", object(&[("limits", LIMITS), ("reservations", RESERVATIONS)])),
    ("restart_policy", RESTART_POLICY),
    ("placement", PLACEMENT),
    ("endpoint_mode", TEXT),
]);

const UPDATE: Rule = object(&[
    ("parallelism", OPTIONAL_INTEGER),
    ("delay", DURATION),
    ("failure_action", TEXT),
    ("monitor", DURATION),
    ("max_failure_ratio", Typed(Shape::Float, &NUMBER_OR_STRING)),
    ("order", Typed(Shape::Text, &word(&["start-first", "stop-first"]))),
]);

const MEMORY: Rule = Typed(Shape::Bytes, &STRING);

const LIMITS: Rule = object(&[("cpus", CPUS), ("memory", MEMORY), ("pids", INTEGER)]);

const RESERVATIONS: Rule = object(&[
    ("cpus", CPUS),
    ("memory", MEMORY),
    ("devices", list(&object_with_required(&["capabilities"], DEVICE_REQUEST))),
    ("generic_resources", list(&GENERIC_RESOURCE)),
]);

const GENERIC_RESOURCE: Rule = object(&[("discrete_resource_spec", object(&[("kind", TEXT), ("value", TRUNCATED)]))]);

const RESTART_POLICY: Rule = object(&[
    ("condition", TEXT),
    ("delay", OPTIONAL_DURATION),
    ("max_attempts", OPTIONAL_INTEGER),
    ("window", OPTIONAL_DURATION),
]);

const PLACEMENT: Rule = object(&[
    ("constraints", TEXT_LIST),
    ("preferences", list(&object(&[("spread", TEXT)]))),
    ("max_replicas_per_node", INTEGER),
]);

const DEVICE_REQUEST: &[(&str, Rule)] = &[
    ("capabilities", TEXT_SET),
    ("driver", TEXT),
    ("count", Typed(Shape::DeviceCount, &INTEGER_OR_STRING)),
    ("device_ids", TEXT_SET),
    ("options", LABELS),
];

pub const GPUS: Rule = OneOf(&[word(&["all"]), list(&object(DEVICE_REQUEST))]);

pub const DEVELOP: Rule = object(&[("watch", list(&WATCH))]);

const WATCH: Rule = object_with_required(
    &["path", "action"],
    &[
        ("path", TEXT),
        ("action", Typed(Shape::Text, &word(&["rebuild", "sync", "restart", "sync+restart", "sync+exec"]))),
        ("target", TEXT),
        ("exec", HOOK),
        ("include", TEXT_OR_SET),
        ("ignore", TEXT_OR_SET),
        ("initial_sync", Typed(Shape::Flag, &BOOLEAN)),
    ],
);

pub const HOOK: Rule = object_with_required(
    &["command"],
    &[("command", COMMAND), ("user", TEXT), ("privileged", FLAG), ("working_dir", TEXT), ("environment", ENVIRONMENT)],
);

pub const PRE_START_HOOK: Rule = object(&[
    ("command", COMMAND),
    ("image", TEXT),
    ("user", TEXT),
    ("privileged", FLAG),
    ("working_dir", TEXT),
    ("environment", ENVIRONMENT),
    ("per_replica", FLAG),
]);
