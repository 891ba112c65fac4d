//! The keys of `daemon.json`, and the conversion between their values and those of flags. Pure.

use serde_json::{Map, Value, json};

/// A key that stands for a flag of `orca daemon`.
#[derive(Debug)]
pub struct Key {
    pub name: &'static str,
    /// The flag's long name, without dashes.
    pub flag: &'static str,
    pub shape: Shape,
}

/// The form of a key's value.
#[derive(Debug, Clone, Copy)]
pub enum Shape {
    Bool,
    Number,
    Text,
    Path,
    Texts,
    Paths,
    Options,
    DriverOptions,
    Pools,
    Runtimes,
    Ulimits,
}

const fn key(name: &'static str, flag: &'static str, shape: Shape) -> Key {
    Key { name, flag, shape }
}

/// The keys that Orca applies. Two keys for one flag are adjacent, and `install` writes the first.
pub const KEYS: &[Key] = &[
    key("advertise-addr", "advertise-addr", Shape::Text),
    key("swarm-default-advertise-addr", "advertise-addr", Shape::Text),
    key("bip", "bip", Shape::Text),
    key("bridge", "bridge", Shape::Text),
    key("cdi-spec-dirs", "cdi-spec-dir", Shape::Paths),
    key("cgroup-parent", "cgroup-parent", Shape::Text),
    key("cni-bin-dirs", "cni-bin-dir", Shape::Paths),
    key("cni-conf-dir", "cni-conf-dir", Shape::Path),
    key("cri", "cri", Shape::Bool),
    key("data-path-addr", "data-path-addr", Shape::Text),
    key("data-root", "data-dir", Shape::Path),
    key("debug", "debug", Shape::Bool),
    key("default-address-pools", "default-address-pool", Shape::Pools),
    key("default-gateway", "default-gateway", Shape::Text),
    key("default-gateway-v6", "default-gateway-v6", Shape::Text),
    key("default-network-opts", "default-network-opt", Shape::DriverOptions),
    key("default-ulimits", "default-ulimit", Shape::Ulimits),
    key("deployer-registries", "deployer-registry", Shape::Texts),
    key("dns", "dns", Shape::Texts),
    key("dns-opts", "dns-opt", Shape::Texts),
    key("dns-search", "dns-search", Shape::Texts),
    key("exec-root", "run-dir", Shape::Path),
    key("feature-level", "feature-level", Shape::Number),
    key("fixed-cidr", "fixed-cidr", Shape::Text),
    key("fixed-cidr-v6", "fixed-cidr-v6", Shape::Text),
    key("host-gateway-ips", "host-gateway-ip", Shape::Texts),
    key("host-gateway-ip", "host-gateway-ip", Shape::Text),
    key("hosts", "host", Shape::Texts),
    key("icc", "icc", Shape::Bool),
    key("idmap-binds", "idmap-binds", Shape::Bool),
    key("insecure-registries", "insecure-registry", Shape::Texts),
    key("ip", "ip", Shape::Text),
    key("ip-masq", "ip-masq", Shape::Bool),
    key("ipv6", "ipv6", Shape::Bool),
    key("journal-socket", "journal-socket", Shape::Path),
    key("labels", "label", Shape::Texts),
    key("listen-addr", "listen-addr", Shape::Text),
    key("log-driver", "log-driver", Shape::Text),
    key("log-level", "log", Shape::Text),
    key("log-opts", "log-opt", Shape::Options),
    key("log-retention", "log-retention", Shape::Text),
    key("log-retention-size", "log-retention-size", Shape::Text),
    key("metrics-addr", "metrics-addr", Shape::Text),
    key("mtu", "mtu", Shape::Number),
    key("no-auto-prune", "no-auto-prune", Shape::Bool),
    key("no-demo-image", "no-demo-image", Shape::Bool),
    key("node-generic-resources", "node-generic-resource", Shape::Texts),
    key("proxies.http-proxy", "http-proxy", Shape::Text),
    key("proxies.https-proxy", "https-proxy", Shape::Text),
    key("proxies.no-proxy", "no-proxy", Shape::Text),
    key("registry-certs", "registry-certs", Shape::Paths),
    key("registry-mirrors", "registry-mirror", Shape::Texts),
    key("registry-timeout", "registry-timeout", Shape::Number),
    key("runtimes", "add-runtime", Shape::Runtimes),
    key("safe-mode", "safe-mode", Shape::Bool),
    key("tlscacert", "tlscacert", Shape::Path),
    key("tlscert", "tlscert", Shape::Path),
    key("tlskey", "tlskey", Shape::Path),
    key("tlsverify", "tlsverify", Shape::Bool),
    key("trusted-registries", "trusted-registry", Shape::Texts),
    key("user-databases", "user-databases", Shape::Path),
    key("userns-remap", "userns-remap", Shape::Text),
];

/// The flags whose keys take effect on SIGHUP.
pub const RELOADED_FLAGS: &[&str] = &[
    "add-runtime",
    "debug",
    "deployer-registry",
    "insecure-registry",
    "label",
    "log",
    "log-retention",
    "log-retention-size",
    "registry-mirror",
];

/// Docker's keys that have no effect in Orca, and that are safe to ignore.
pub const IGNORED: &[&str] = &[
    "allow-direct-routing",
    "allow-nondistributable-artifacts",
    "api-cors-header",
    "bip6",
    "builder",
    "containerd",
    "containerd-namespace",
    "containerd-plugins-namespace",
    "cpu-rt-period",
    "cpu-rt-runtime",
    "cri-containerd",
    "default-cgroupns-mode",
    "default-ipc-mode",
    "default-shm-size",
    "exec-opts",
    "experimental",
    "features",
    "firewall-backend",
    "group",
    "init",
    "init-path",
    "ip-forward-no-drop",
    "live-restore",
    "log-format",
    "max-concurrent-downloads",
    "max-concurrent-uploads",
    "max-download-attempts",
    "min-api-version",
    "network-control-plane-mtu",
    "oom-score-adjust",
    "pidfile",
    "raw-logs",
    "selinux-enabled",
    "shutdown-timeout",
    "storage-driver",
    "storage-opts",
    "tls",
    "userland-proxy",
    "userland-proxy-path",
];

/// Docker's keys on which isolation or access control may depend, each with what to do instead.
pub const REFUSED: &[(&str, &str)] = &[
    ("authorization-plugins", "give users roles with `orca user create --role ROLE NAME`"),
    ("default-runtime", "select the runtime for each container"),
    ("ip-forward", "restrict forwarding with a firewall"),
    ("ip6tables", "limit published ports with the key ip or a firewall"),
    ("iptables", "limit published ports with the key ip or a firewall"),
    ("no-new-privileges", "set this security option on each container"),
    ("seccomp-profile", "set the profile as a security option on each container"),
];

/// Returns the key called `name`, if Orca applies it.
pub fn find(name: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.name == name)
}

/// Returns whether `value` leaves its key unset, as in the complete example in Docker's reference.
pub fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Returns whether an ignored or refused key asks for what Orca does anyway.
pub fn is_satisfied(name: &str, value: &Value) -> bool {
    match name {
        "ip-forward" | "ip6tables" | "iptables" | "live-restore" | "selinux-enabled" | "tls" => {
            value.as_bool() == Some(true)
        }
        "default-runtime" => matches!(value.as_str(), Some("runc" | "orca")),
        "seccomp-profile" => value == "builtin",
        "storage-driver" => value == "overlay2",
        _ => value.as_bool() == Some(false),
    }
}

impl Shape {
    /// Describes the shape for an error message.
    pub fn expected(self) -> &'static str {
        match self {
            Self::Bool => "true or false",
            Self::Number => "a whole number",
            Self::Text => "a string",
            Self::Path => "an absolute path",
            Self::Texts => "a list of strings",
            Self::Paths => "a list of absolute paths",
            Self::Options => r#"an object of strings, such as {"max-file": "3"}"#,
            Self::DriverOptions => r#"{"bridge": {"KEY": "VALUE"}}"#,
            Self::Pools => r#"a list such as [{"base": "10.30.0.0/16", "size": 24}]"#,
            Self::Runtimes => r#"{"NAME": {"path": "PATH"}}; to pass arguments, use a wrapper script"#,
            Self::Ulimits => r#"an object such as {"nofile": {"Name": "nofile", "Soft": 1024, "Hard": 4096}}"#,
        }
    }

    /// Converts a key's value to one value per occurrence of its flag. Returns `None` if it has another shape.
    pub fn decode(self, value: &Value) -> Option<Vec<String>> {
        let text = |item: &Value| item.as_str().map(str::to_owned);
        let path = |item: &Value| text(item).filter(|path| path.starts_with('/'));

        match self {
            Self::Bool => Some(vec![value.as_bool()?.to_string()]),
            Self::Number => Some(vec![value.as_u64()?.to_string()]),
            Self::Text => Some(vec![text(value)?]),
            Self::Path => Some(vec![path(value)?]),
            Self::Texts => value.as_array()?.iter().map(text).collect(),
            Self::Paths => value.as_array()?.iter().map(path).collect(),
            Self::Options => decode_fields(value, |field| Self::Text.decode(field)),
            Self::DriverOptions => decode_fields(value, |field| Self::Options.decode(field)),
            Self::Pools => value.as_array()?.iter().map(decode_pool).collect(),
            Self::Runtimes => decode_fields(value, decode_runtime),
            Self::Ulimits => decode_fields(value, decode_ulimit),
        }
    }

    /// Converts the values of a flag to its key's value. Returns `None` for values that the flag does not accept.
    pub fn encode(self, values: &[String]) -> Option<Value> {
        match self {
            Self::Bool => model::parse_go_bool(values.last()?).map(Value::from),
            Self::Number => values.last()?.parse::<u64>().ok().map(Value::from),
            Self::Text | Self::Path => values.last().cloned().map(Value::from),
            Self::Texts | Self::Paths => Some(json!(values)),
            Self::Options => encode_fields(values, |field| Self::Text.encode(field)),
            Self::DriverOptions => encode_fields(values, |field| Self::Options.encode(field)),
            Self::Pools => values.iter().map(String::as_str).map(encode_pool).collect(),
            Self::Runtimes => encode_fields(values, |field| field.last().map(|path| json!({ "path": path }))),
            Self::Ulimits => values.iter().map(String::as_str).map(encode_ulimit).collect(),
        }
    }
}

/// Converts an object to `NAME=VALUE` texts. They are sorted, so that reordering the fields is not a change.
fn decode_fields(object: &Value, decode: fn(&Value) -> Option<Vec<String>>) -> Option<Vec<String>> {
    let mut texts = Vec::new();
    for (name, field) in object.as_object()? {
        texts.extend(decode(field)?.iter().map(|value| format!("{name}={value}")));
    }
    texts.sort();
    Some(texts)
}

/// Converts `NAME=VALUE` texts to an object. `encode` receives all the values of one name.
fn encode_fields(texts: &[String], encode: fn(&[String]) -> Option<Value>) -> Option<Value> {
    let pairs = texts.iter().map(|text| text.split_once('=')).collect::<Option<Vec<_>>>()?;
    let mut object = Map::new();
    for &(name, _) in &pairs {
        let values: Vec<String> = pairs.iter().filter(|pair| pair.0 == name).map(|pair| pair.1.to_owned()).collect();
        object.insert(name.to_owned(), encode(&values)?);
    }
    Some(Value::Object(object))
}

fn decode_pool(pool: &Value) -> Option<String> {
    let pool = pool.as_object().filter(|fields| fields.len() == 2)?;
    Some(format!("base={},size={}", pool.get("base")?.as_str()?, pool.get("size")?.as_u64()?))
}

fn encode_pool(text: &str) -> Option<Value> {
    let pool = crate::commands::daemon::networks::parse_pool(text).ok()?;
    Some(json!({ "base": pool.base.to_string(), "size": pool.prefix }))
}

fn decode_runtime(runtime: &Value) -> Option<Vec<String>> {
    let has_only_path = runtime.as_object()?.iter().all(|(name, field)| name == "path" || is_empty(field));
    Shape::Text.decode(runtime.get("path")?).filter(|_| has_only_path)
}

/// Converts a limit to `SOFT:HARD`. As in Docker, the names of its fields may have any case.
fn decode_ulimit(limit: &Value) -> Option<Vec<String>> {
    let fields = limit.as_object()?;
    let number = |wanted: &str| fields.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted))?.1.as_i64();
    Some(vec![format!("{}:{}", number("Soft")?, number("Hard")?)])
}

fn encode_ulimit(text: &str) -> Option<(String, Value)> {
    let (name, limit) = crate::opts::flags::ulimit(text).ok()?;
    let fields = json!({ "Name": name, "Soft": limit.soft, "Hard": limit.hard });
    Some((name, fields))
}
