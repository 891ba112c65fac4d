//! Schema for `deploy`, `develop`, lifecycle hooks and device requests.

use super::rule::*;

pub static DEPLOY: Rule = object(&[
    ("mode", scalar(STR)),
    ("endpoint_mode", scalar(STR)),
    ("replicas", scalar(INT.or(STR))),
    ("labels", Rule::Ref(&LIST_OR_DICT)),
    ("rollback_config", Rule::Ref(&UPDATE)),
    ("update_config", Rule::Ref(&UPDATE)),
    (
        "resources",
        object(&[
            (
                "limits",
                object(&[("cpus", scalar(NUM.or(STR))), ("memory", scalar(STR)), ("pids", scalar(INT.or(STR)))]),
            ),
            (
                "reservations",
                object(&[
                    ("cpus", scalar(NUM.or(STR))),
                    ("memory", scalar(STR)),
                    ("generic_resources", list(&GENERIC_RESOURCE)),
                    ("devices", list(&RESERVED_DEVICE)),
                ]),
            ),
        ]),
    ),
    (
        "restart_policy",
        object(&[
            ("condition", scalar(STR)),
            ("delay", scalar(STR)),
            ("max_attempts", scalar(INT.or(STR))),
            ("window", scalar(STR)),
        ]),
    ),
    (
        "placement",
        object(&[
            ("constraints", Rule::Ref(&STRINGS)),
            ("preferences", list(&PREFERENCE)),
            ("max_replicas_per_node", scalar(INT.or(STR))),
        ]),
    ),
]);

static UPDATE: Rule = object(&[
    ("parallelism", scalar(INT.or(STR))),
    ("delay", scalar(STR)),
    ("failure_action", scalar(STR)),
    ("monitor", scalar(STR)),
    ("max_failure_ratio", scalar(NUM.or(STR))),
    ("order", Rule::Scalar(STR, Constraint::Enum(&["start-first", "stop-first"]))),
]);

static PREFERENCE: Rule = object(&[("spread", scalar(STR))]);

static GENERIC_RESOURCE: Rule =
    object(&[("discrete_resource_spec", object(&[("kind", scalar(STR)), ("value", scalar(NUM.or(STR)))]))]);

static RESERVED_DEVICE: Rule = object_with_required(
    &["capabilities"],
    &[
        ("capabilities", Rule::Ref(&STRING_SET)),
        ("count", scalar(STR.or(INT))),
        ("device_ids", Rule::Ref(&STRING_SET)),
        ("driver", scalar(STR)),
        ("options", Rule::Ref(&LIST_OR_DICT)),
    ],
);

static GPU: Rule = object(&[
    ("capabilities", Rule::Ref(&STRING_SET)),
    ("count", scalar(STR.or(INT))),
    ("device_ids", Rule::Ref(&STRING_SET)),
    ("driver", scalar(STR)),
    ("options", Rule::Ref(&LIST_OR_DICT)),
]);

pub static GPUS: Rule = Rule::OneOf(&[Rule::Scalar(STR, Constraint::Enum(&["all"])), list(&GPU)]);

pub static DEVELOP: Rule = object(&[("watch", list(&WATCH))]);

static WATCH: Rule = object_with_required(
    &["path", "action"],
    &[
        ("ignore", Rule::Ref(&STRING_OR_LIST)),
        ("include", Rule::Ref(&STRING_OR_LIST)),
        ("path", scalar(STR)),
        ("action", Rule::Scalar(STR, Constraint::Enum(&["rebuild", "sync", "restart", "sync+restart", "sync+exec"]))),
        ("target", scalar(STR)),
        ("exec", Rule::Ref(&HOOK)),
        ("initial_sync", scalar(BOOL)),
    ],
);

pub static HOOK: Rule = object_with_required(
    &["command"],
    &[
        ("command", Rule::Ref(&COMMAND)),
        ("user", scalar(STR)),
        ("privileged", scalar(BOOL.or(STR))),
        ("working_dir", scalar(STR)),
        ("environment", Rule::Ref(&LIST_OR_DICT)),
    ],
);

pub static PRE_START_HOOK: Rule = object(&[
    ("command", Rule::Ref(&COMMAND)),
    ("image", scalar(STR)),
    ("user", scalar(STR)),
    ("privileged", scalar(BOOL.or(STR))),
    ("working_dir", scalar(STR)),
    ("environment", Rule::Ref(&LIST_OR_DICT)),
    ("per_replica", scalar(BOOL.or(STR))),
]);
