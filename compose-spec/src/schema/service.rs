//! Schema for service attributes.

use super::deploy::{DEPLOY, DEVELOP, GPUS, HOOK, PRE_START_HOOK};
use super::rule::Rule::{OneOf, Scalar, Typed};
use super::rule::*;
use super::shape::Shape;
use super::values::*;

pub const SERVICE: Rule = object(&[
    ("profiles", TEXT_SET),
    ("annotations", LABELS),
    ("attach", OPTIONAL_FLAG),
    ("build", OneOf(&[STRING, BUILD])),
    ("develop", OneOf(&[scalar(NULL), DEVELOP])),
    ("blkio_config", BLKIO),
    ("cap_add", TEXT_SET),
    ("cap_drop", TEXT_SET),
    ("cgroup_parent", TEXT),
    ("cgroup", Typed(Shape::Text, &word(&["host", "private"]))),
    ("cpu_count", Typed(Shape::Integer, &NOT_NEGATIVE)),
    ("cpu_percent", Typed(Shape::Float, &Scalar(INT.or(STR), Constraint::Range(0, 100)))),
    ("cpu_period", TRUNCATED),
    ("cpu_quota", TRUNCATED),
    ("cpu_rt_period", TRUNCATED),
    ("cpu_rt_runtime", TRUNCATED),
    ("cpus", CPUS),
    ("cpuset", TEXT),
    ("cpu_shares", TRUNCATED),
    ("command", COMMAND),
    ("configs", FILE_MOUNTS),
    ("container_name", Typed(Shape::Text, &Scalar(STR, Constraint::ContainerName))),
    ("credential_spec", object(&[("config", TEXT), ("file", TEXT), ("registry", TEXT)])),
    ("depends_on", OneOf(&[set(&STRING), map(KeyPattern::Resource, &DEPENDENCY)])),
    ("deploy", OneOf(&[scalar(NULL), DEPLOY])),
    ("device_cgroup_rules", TEXT_SET),
    ("devices", list(&OneOf(&[STRING, DEVICE]))),
    ("dns", TEXT_OR_SET),
    ("dns_opt", TEXT_SET),
    ("dns_search", TEXT_OR_SET),
    ("domainname", TEXT),
    ("entrypoint", COMMAND),
    ("provider", object_with_required(&["type"], &[("type", TEXT), ("options", PROVIDER_OPTIONS)])),
    ("environment", ENVIRONMENT),
    ("env_file", OneOf(&[STRING, list(&OneOf(&[STRING, ENV_FILE]))])),
    ("expose", Typed(Shape::TextList, &set(&NUMBER_OR_STRING))),
    ("extends", OneOf(&[STRING, closed_object(&["service"], &[("file", TEXT), ("service", TEXT)])])),
    ("external_links", TEXT_SET),
    ("extra_hosts", EXTRA_HOSTS),
    ("group_add", Typed(Shape::TextList, &set(&NUMBER_OR_STRING))),
    ("gpus", GPUS),
    ("hostname", TEXT),
    ("healthcheck", HEALTHCHECK),
    ("image", TEXT),
    ("init", OPTIONAL_FLAG),
    ("ipc", TEXT),
    ("isolation", TEXT),
    ("labels", LABELS),
    ("label_file", Typed(Shape::TextList, &STRING_OR_LIST)),
    ("links", TEXT_SET),
    ("logging", object(&[("driver", TEXT), ("options", LOG_OPTIONS)])),
    ("mem_limit", BYTES),
    ("mem_reservation", WHOLE_BYTES),
    ("memswap_limit", BYTES),
    ("mem_swappiness", WHOLE_BYTES),
    ("mac_address", TEXT),
    ("models", OneOf(&[set(&STRING), map(KeyPattern::ResourceOrAny, &OneOf(&[scalar(NULL), MODEL_USE]))])),
    ("network_mode", TEXT),
    ("networks", OneOf(&[set(&STRING), map(KeyPattern::Resource, &OneOf(&[scalar(NULL), ATTACHMENT]))])),
    ("oom_kill_disable", FLAG),
    ("oom_score_adj", Typed(Shape::Integer, &Scalar(INT.or(STR), Constraint::Range(-1000, 1000)))),
    ("pid", Typed(Shape::Text, &scalar(STR.or(NULL)))),
    ("pids_limit", TRUNCATED),
    ("platform", TEXT),
    ("ports", set(&OneOf(&[NUMBER_OR_STRING, PORT]))),
    ("privileged", FLAG),
    ("pull_policy", Typed(Shape::Text, &Scalar(STR, Constraint::PullPolicy))),
    ("read_only", FLAG),
    ("restart", TEXT),
    ("runtime", TEXT),
    ("scale", OPTIONAL_INTEGER),
    ("secrets", FILE_MOUNTS),
    ("security_opt", TEXT_SET),
    ("shm_size", BYTES),
    ("stdin_open", FLAG),
    ("stop_grace_period", OPTIONAL_DURATION),
    ("stop_signal", TEXT),
    ("storage_opt", Typed(Shape::Labels, &map(KeyPattern::Any, &Rule::Any))),
    ("sysctls", LABELS),
    ("tmpfs", TEXT_OR_SET),
    ("tty", FLAG),
    ("ulimits", ULIMITS),
    ("use_api_socket", Typed(Shape::Flag, &BOOLEAN)),
    ("user", TEXT),
    ("userns_mode", TEXT),
    ("uts", TEXT),
    ("volumes", set(&OneOf(&[STRING, MOUNT]))),
    ("volumes_from", TEXT_SET),
    ("working_dir", TEXT),
    ("pre_start", list(&PRE_START_HOOK)),
    ("post_start", list(&HOOK)),
    ("pre_stop", list(&HOOK)),
    ("pull_refresh_after", TEXT),
]);

const NOT_NEGATIVE: Rule = Scalar(INT.or(STR), Constraint::Range(0, i64::MAX));

const BUILD: Rule = object(&[
    ("context", TEXT),
    ("dockerfile", TEXT),
    ("dockerfile_inline", TEXT),
    ("entitlements", TEXT_LIST),
    ("args", ENVIRONMENT),
    ("provenance", Typed(Shape::Text, &BOOLEAN_OR_STRING)),
    ("sbom", Typed(Shape::Text, &BOOLEAN_OR_STRING)),
    ("ssh", Typed(Shape::Ssh, &LIST_OR_DICT)),
    ("labels", LABELS),
    ("cache_from", TEXT_LIST),
    ("cache_to", TEXT_LIST),
    ("no_cache", FLAG),
    ("no_cache_filter", TEXT_OR_SET),
    ("additional_contexts", LABELS),
    ("pull", FLAG),
    ("extra_hosts", EXTRA_HOSTS),
    ("isolation", TEXT),
    ("network", TEXT),
    ("target", TEXT),
    ("secrets", FILE_MOUNTS),
    ("shm_size", WHOLE_BYTES),
    ("tags", TEXT_LIST),
    ("ulimits", ULIMITS),
    ("platforms", TEXT_LIST),
    ("privileged", FLAG),
]);

const BLKIO: Rule = closed_object(
    &[],
    &[
        ("weight", INTEGER),
        ("weight_device", list(&closed_object(&[], &[("path", TEXT), ("weight", INTEGER)]))),
        ("device_read_bps", BLKIO_LIMITS),
        ("device_read_iops", BLKIO_LIMITS),
        ("device_write_bps", BLKIO_LIMITS),
        ("device_write_iops", BLKIO_LIMITS),
    ],
);

const BLKIO_LIMITS: Rule = list(&closed_object(&[], &[("path", TEXT), ("rate", WHOLE_BYTES)]));

const DEPENDENCY: Rule = object_with_required(
    &["condition"],
    &[
        (
            "condition",
            Typed(Shape::Text, &word(&["service_started", "service_healthy", "service_completed_successfully"])),
        ),
        ("restart", FLAG),
        ("required", Typed(Shape::OptionalFlag, &BOOLEAN)),
    ],
);

const DEVICE: Rule = object_with_required(&["source"], &[("source", TEXT), ("target", TEXT), ("permissions", TEXT)]);

const ENV_FILE: Rule = closed_object(&["path"], &[("path", TEXT), ("required", OPT_OUT), ("format", TEXT)]);

const HEALTHCHECK: Rule = object(&[
    ("test", Typed(Shape::HealthTest, &STRING_OR_LIST)),
    ("timeout", OPTIONAL_DURATION),
    ("interval", OPTIONAL_DURATION),
    ("retries", Typed(Shape::OptionalInteger, &NUMBER_OR_STRING)),
    ("start_period", OPTIONAL_DURATION),
    ("start_interval", OPTIONAL_DURATION),
    ("disable", FLAG),
]);

const LOG_OPTIONS: Rule = Typed(Shape::Labels, &map(KeyPattern::Any, &scalar(STR.or(NUM).or(NULL))));

const MODEL_USE: Rule = object(&[("endpoint_var", TEXT), ("model_var", TEXT)]);

const ATTACHMENT: Rule = object(&[
    ("aliases", TEXT_SET),
    ("driver_opts", DRIVER_OPTIONS),
    ("gw_priority", Typed(Shape::Integer, &scalar(NUM))),
    ("interface_name", TEXT),
    ("ipv4_address", TEXT),
    ("ipv6_address", TEXT),
    ("link_local_ips", TEXT_SET),
    ("mac_address", TEXT),
    ("priority", Typed(Shape::Integer, &scalar(NUM))),
]);

const PORT: Rule = object(&[
    ("name", TEXT),
    ("mode", TEXT),
    ("host_ip", TEXT),
    ("target", INTEGER),
    ("published", Typed(Shape::Text, &INTEGER_OR_STRING)),
    ("protocol", TEXT),
    ("app_protocol", TEXT),
]);

const PROVIDER_VALUE: Rule = scalar(STR.or(NUM).or(BOOL));

const PROVIDER_OPTIONS: Rule =
    Typed(Shape::MultiOptions, &map(KeyPattern::Any, &OneOf(&[PROVIDER_VALUE, list(&PROVIDER_VALUE)])));

const MOUNT: Rule = object_with_required(
    &["type"],
    &[
        ("type", Typed(Shape::Text, &word(&["bind", "volume", "tmpfs", "cluster", "npipe", "image"]))),
        ("source", TEXT),
        ("target", TEXT),
        ("read_only", FLAG),
        ("consistency", TEXT),
        ("bind", BIND_OPTIONS),
        ("volume", object(&[("labels", LABELS), ("nocopy", FLAG), ("subpath", TEXT)])),
        ("tmpfs", object(&[("size", Typed(Shape::Bytes, &NOT_NEGATIVE)), ("mode", TRUNCATED)])),
        ("image", object(&[("subpath", TEXT)])),
    ],
);

const BIND_OPTIONS: Rule = object(&[
    ("selinux", Typed(Shape::Text, &word(&["z", "Z"]))),
    ("propagation", TEXT),
    ("create_host_path", OPT_OUT),
    ("recursive", Typed(Shape::Text, &word(&["enabled", "disabled", "writable", "readonly"]))),
]);
