//! Schema for service attributes.

use super::deploy::{DEPLOY, DEVELOP, GPUS, HOOK, PRE_START_HOOK};
use super::rule::*;

pub static SERVICE: Rule = object(&[
    ("annotations", Rule::Ref(&LIST_OR_DICT)),
    ("attach", Rule::Ref(&FLAG)),
    ("blkio_config", Rule::Ref(&BLKIO)),
    ("build", Rule::Ref(&BUILD)),
    ("cap_add", Rule::Ref(&STRING_SET)),
    ("cap_drop", Rule::Ref(&STRING_SET)),
    ("cgroup", Rule::Scalar(STR, Constraint::Enum(&["host", "private"]))),
    ("cgroup_parent", scalar(STR)),
    ("command", Rule::Ref(&COMMAND)),
    ("configs", Rule::Ref(&FILE_MOUNTS)),
    ("container_name", Rule::Scalar(STR, Constraint::ContainerName)),
    ("cpu_count", Rule::Scalar(INT.or(STR), Constraint::Range(0, i64::MAX))),
    ("cpu_percent", Rule::Scalar(INT.or(STR), Constraint::Range(0, 100))),
    ("cpu_period", Rule::Ref(&NUMBER)),
    ("cpu_quota", Rule::Ref(&NUMBER)),
    ("cpu_rt_period", Rule::Ref(&NUMBER)),
    ("cpu_rt_runtime", Rule::Ref(&NUMBER)),
    ("cpu_shares", Rule::Ref(&NUMBER)),
    ("cpus", Rule::Ref(&NUMBER)),
    ("cpuset", scalar(STR)),
    ("credential_spec", object(&[("config", scalar(STR)), ("file", scalar(STR)), ("registry", scalar(STR))])),
    ("depends_on", Rule::OneOf(&[set(&STRING), Rule::Map { values: &DEPENDENCY, names: KeyPattern::Resource }])),
    ("deploy", Rule::OneOf(&[scalar(NULL), Rule::Ref(&DEPLOY)])),
    ("develop", Rule::OneOf(&[scalar(NULL), Rule::Ref(&DEVELOP)])),
    ("device_cgroup_rules", Rule::Ref(&STRING_SET)),
    ("devices", list(&DEVICE)),
    ("dns", Rule::Ref(&STRING_OR_LIST)),
    ("dns_opt", Rule::Ref(&STRING_SET)),
    ("dns_search", Rule::Ref(&STRING_OR_LIST)),
    ("domainname", scalar(STR)),
    ("entrypoint", Rule::Ref(&COMMAND)),
    ("env_file", Rule::OneOf(&[scalar(STR), list(&ENV_FILE)])),
    ("environment", Rule::Ref(&LIST_OR_DICT)),
    ("expose", set(&NUMBER)),
    (
        "extends",
        Rule::OneOf(&[
            scalar(STR),
            Rule::Object(Object {
                fields: &[("service", scalar(STR)), ("file", scalar(STR))],
                required: &["service"],
                extensions: false,
            }),
        ]),
    ),
    ("external_links", Rule::Ref(&STRING_SET)),
    ("extra_hosts", Rule::Ref(&EXTRA_HOSTS)),
    ("gpus", Rule::Ref(&GPUS)),
    ("group_add", set(&NUMBER)),
    ("healthcheck", Rule::Ref(&HEALTHCHECK)),
    ("hostname", scalar(STR)),
    ("image", scalar(STR)),
    ("init", Rule::Ref(&FLAG)),
    ("ipc", scalar(STR)),
    ("isolation", scalar(STR)),
    ("label_file", Rule::OneOf(&[scalar(STR), list(&STRING)])),
    ("labels", Rule::Ref(&LIST_OR_DICT)),
    ("links", Rule::Ref(&STRING_SET)),
    (
        "logging",
        object(&[("driver", scalar(STR)), ("options", Rule::Map { values: &LOG_OPTION, names: KeyPattern::Any })]),
    ),
    ("mac_address", scalar(STR)),
    ("mem_limit", Rule::Ref(&NUMBER)),
    ("mem_reservation", Rule::Ref(&INTEGER)),
    ("mem_swappiness", Rule::Ref(&INTEGER)),
    ("memswap_limit", Rule::Ref(&NUMBER)),
    ("models", Rule::OneOf(&[set(&STRING), Rule::Map { values: &MODEL_USE, names: KeyPattern::ResourceOrAny }])),
    ("network_mode", scalar(STR)),
    ("networks", Rule::OneOf(&[set(&STRING), Rule::Map { values: &ATTACHMENT, names: KeyPattern::Resource }])),
    ("oom_kill_disable", Rule::Ref(&FLAG)),
    ("oom_score_adj", Rule::Scalar(INT.or(STR), Constraint::Range(-1000, 1000))),
    ("pid", scalar(STR.or(NULL))),
    ("pids_limit", Rule::Ref(&NUMBER)),
    ("platform", scalar(STR)),
    ("ports", set(&PORT)),
    ("post_start", list(&HOOK)),
    ("pre_start", list(&PRE_START_HOOK)),
    ("pre_stop", list(&HOOK)),
    ("privileged", Rule::Ref(&FLAG)),
    ("profiles", Rule::Ref(&STRING_SET)),
    (
        "provider",
        object_with_required(
            &["type"],
            &[("type", scalar(STR)), ("options", Rule::Map { values: &PROVIDER_OPTION, names: KeyPattern::Any })],
        ),
    ),
    ("pull_policy", Rule::Scalar(STR, Constraint::PullPolicy)),
    ("pull_refresh_after", scalar(STR)),
    ("read_only", Rule::Ref(&FLAG)),
    ("restart", scalar(STR)),
    ("runtime", scalar(STR)),
    ("scale", Rule::Ref(&INTEGER)),
    ("secrets", Rule::Ref(&FILE_MOUNTS)),
    ("security_opt", Rule::Ref(&STRING_SET)),
    ("shm_size", Rule::Ref(&NUMBER)),
    ("stdin_open", Rule::Ref(&FLAG)),
    ("stop_grace_period", scalar(STR)),
    ("stop_signal", scalar(STR)),
    ("storage_opt", Rule::Map { values: &Rule::Any, names: KeyPattern::Any }),
    ("sysctls", Rule::Ref(&LIST_OR_DICT)),
    ("tmpfs", Rule::Ref(&STRING_OR_LIST)),
    ("tty", Rule::Ref(&FLAG)),
    ("ulimits", Rule::Ref(&ULIMITS)),
    ("use_api_socket", scalar(BOOL)),
    ("user", scalar(STR)),
    ("userns_mode", scalar(STR)),
    ("uts", scalar(STR)),
    ("volumes", set(&MOUNT)),
    ("volumes_from", Rule::Ref(&STRING_SET)),
    ("working_dir", scalar(STR)),
]);

static BUILD: Rule = Rule::OneOf(&[
    scalar(STR),
    object(&[
        ("additional_contexts", Rule::Ref(&LIST_OR_DICT)),
        ("args", Rule::Ref(&LIST_OR_DICT)),
        ("cache_from", Rule::Ref(&STRINGS)),
        ("cache_to", Rule::Ref(&STRINGS)),
        ("context", scalar(STR)),
        ("dockerfile", scalar(STR)),
        ("dockerfile_inline", scalar(STR)),
        ("entitlements", Rule::Ref(&STRINGS)),
        ("extra_hosts", Rule::Ref(&EXTRA_HOSTS)),
        ("isolation", scalar(STR)),
        ("labels", Rule::Ref(&LIST_OR_DICT)),
        ("network", scalar(STR)),
        ("no_cache", Rule::Ref(&FLAG)),
        ("no_cache_filter", Rule::Ref(&STRING_OR_LIST)),
        ("platforms", Rule::Ref(&STRINGS)),
        ("privileged", Rule::Ref(&FLAG)),
        ("provenance", Rule::Ref(&FLAG)),
        ("pull", Rule::Ref(&FLAG)),
        ("sbom", Rule::Ref(&FLAG)),
        ("secrets", Rule::Ref(&FILE_MOUNTS)),
        ("shm_size", Rule::Ref(&INTEGER)),
        ("ssh", Rule::Ref(&LIST_OR_DICT)),
        ("tags", Rule::Ref(&STRINGS)),
        ("target", scalar(STR)),
        ("ulimits", Rule::Ref(&ULIMITS)),
    ]),
]);

static BLKIO: Rule = Rule::Object(Object {
    fields: &[
        ("device_read_bps", list(&BLKIO_LIMIT)),
        ("device_read_iops", list(&BLKIO_LIMIT)),
        ("device_write_bps", list(&BLKIO_LIMIT)),
        ("device_write_iops", list(&BLKIO_LIMIT)),
        ("weight", scalar(INT.or(STR))),
        ("weight_device", list(&BLKIO_WEIGHT)),
    ],
    required: &[],
    extensions: false,
});

static BLKIO_LIMIT: Rule = Rule::Object(Object {
    fields: &[("path", scalar(STR)), ("rate", scalar(INT.or(STR)))],
    required: &[],
    extensions: false,
});

static BLKIO_WEIGHT: Rule = Rule::Object(Object {
    fields: &[("path", scalar(STR)), ("weight", scalar(INT.or(STR)))],
    required: &[],
    extensions: false,
});

static DEPENDENCY: Rule = object_with_required(
    &["condition"],
    &[
        (
            "condition",
            Rule::Scalar(
                STR,
                Constraint::Enum(&["service_started", "service_healthy", "service_completed_successfully"]),
            ),
        ),
        ("required", scalar(BOOL)),
        ("restart", scalar(BOOL.or(STR))),
    ],
);

static DEVICE: Rule = Rule::OneOf(&[
    scalar(STR),
    object_with_required(
        &["source"],
        &[("source", scalar(STR)), ("target", scalar(STR)), ("permissions", scalar(STR))],
    ),
]);

static ENV_FILE: Rule = Rule::OneOf(&[
    scalar(STR),
    Rule::Object(Object {
        fields: &[("path", scalar(STR)), ("format", scalar(STR)), ("required", scalar(BOOL.or(STR)))],
        required: &["path"],
        extensions: false,
    }),
]);

static HEALTHCHECK: Rule = object(&[
    ("disable", Rule::Ref(&FLAG)),
    ("interval", scalar(STR)),
    ("retries", Rule::Ref(&NUMBER)),
    ("start_interval", scalar(STR)),
    ("start_period", scalar(STR)),
    ("test", Rule::OneOf(&[scalar(STR), list(&STRING)])),
    ("timeout", scalar(STR)),
]);

static LOG_OPTION: Rule = scalar(STR.or(NUM).or(NULL));

static MODEL_USE: Rule =
    Rule::OneOf(&[scalar(NULL), object(&[("endpoint_var", scalar(STR)), ("model_var", scalar(STR))])]);

static ATTACHMENT: Rule = Rule::OneOf(&[
    scalar(NULL),
    object(&[
        ("aliases", Rule::Ref(&STRING_SET)),
        ("driver_opts", Rule::Ref(&OPTIONS)),
        ("gw_priority", scalar(NUM)),
        ("interface_name", scalar(STR)),
        ("ipv4_address", scalar(STR)),
        ("ipv6_address", scalar(STR)),
        ("link_local_ips", Rule::Ref(&STRING_SET)),
        ("mac_address", scalar(STR)),
        ("priority", scalar(NUM)),
    ]),
]);

static PORT: Rule = Rule::OneOf(&[
    scalar(NUM.or(STR)),
    object(&[
        ("app_protocol", scalar(STR)),
        ("host_ip", scalar(STR)),
        ("mode", scalar(STR)),
        ("name", scalar(STR)),
        ("protocol", scalar(STR)),
        ("published", scalar(STR.or(INT))),
        ("target", scalar(INT.or(STR))),
    ]),
]);

static PROVIDER_VALUE: Rule = scalar(STR.or(NUM).or(BOOL));

static PROVIDER_OPTION: Rule = Rule::OneOf(&[scalar(STR.or(NUM).or(BOOL)), list(&PROVIDER_VALUE)]);

static MOUNT: Rule = Rule::OneOf(&[
    scalar(STR),
    object_with_required(
        &["type"],
        &[
            (
                "bind",
                object(&[
                    ("create_host_path", Rule::Ref(&FLAG)),
                    ("propagation", scalar(STR)),
                    (
                        "recursive",
                        Rule::Scalar(STR, Constraint::Enum(&["enabled", "disabled", "writable", "readonly"])),
                    ),
                    ("selinux", Rule::Scalar(STR, Constraint::Enum(&["z", "Z"]))),
                ]),
            ),
            ("consistency", scalar(STR)),
            ("image", object(&[("subpath", scalar(STR))])),
            ("read_only", Rule::Ref(&FLAG)),
            ("source", scalar(STR)),
            ("target", scalar(STR)),
            (
                "tmpfs",
                object(&[
                    ("mode", scalar(NUM.or(STR))),
                    ("size", Rule::Scalar(INT.or(STR), Constraint::Range(0, i64::MAX))),
                ]),
            ),
            ("type", Rule::Scalar(STR, Constraint::Enum(&["bind", "volume", "tmpfs", "cluster", "npipe", "image"]))),
            (
                "volume",
                object(&[("labels", Rule::Ref(&LIST_OR_DICT)), ("nocopy", Rule::Ref(&FLAG)), ("subpath", scalar(STR))]),
            ),
        ],
    ),
]);
