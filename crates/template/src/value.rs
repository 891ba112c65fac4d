//! The data that templates operate on: JSON values that distinguish Go structs from Go maps.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value as Json;

/// A template value, modeled on Go's types.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// No value, such as the result of looking up a missing map key.
    None,
    /// A nil value, with the kind of type that it belongs to.
    Null(NilKind),
    Bool(bool),
    Integer(i64),
    Float(f64),
    Text(String),
    /// A byte slice, which is Base64 in JSON.
    Bytes(Vec<u8>),
    List(Vec<Value>),
    /// A Go map with sorted keys. Looking up a missing key is not an error.
    Map(BTreeMap<String, Value>),
    /// A Go struct with fixed fields. Looking up a missing field is an error.
    Struct(Box<StructValue>),
}

/// The Go type that a JSON null represents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NilKind {
    /// A nil slice, which behaves as an empty list.
    List,
    /// A nil map, which behaves as an empty map.
    Map,
    /// A nil pointer, used for any null that is not a list or a map.
    Pointer,
}

/// The contents of a Go struct.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct StructValue {
    /// The fields in declaration order.
    pub fields: Vec<(String, Value)>,
    /// The labels that the `.Label` method looks up. Set only for table rows.
    pub labels: Option<BTreeMap<String, String>>,
    /// Whether this is a table header, in which every field name is valid.
    pub is_header: bool,
}

/// Docker fields that are maps, even if all of their keys look like struct field names.
const MAP_FIELDS: &[&str] = &[
    "Annotations",
    "Attributes",
    "Data",
    "DriverOpts",
    "ExposedPorts",
    "Info",
    "Labels",
    "Networks",
    "Options",
    "PortBindings",
    "Ports",
    "StorageOpt",
    "Sysctls",
    "Tmpfs",
    "Volumes",
];

/// Docker fields that are lists, so that null means an empty list.
const LIST_FIELDS: &[&str] = &[
    "Aliases",
    "Args",
    "Binds",
    "BlkioDeviceReadBps",
    "BlkioDeviceReadIOps",
    "BlkioDeviceWriteBps",
    "BlkioDeviceWriteIOps",
    "BlkioWeightDevice",
    "CapAdd",
    "CapDrop",
    "Cmd",
    "DNSNames",
    "DeviceCgroupRules",
    "DeviceRequests",
    "Devices",
    "Dns",
    "DnsOptions",
    "DnsSearch",
    "Entrypoint",
    "Env",
    "ExecIDs",
    "ExtraHosts",
    "GroupAdd",
    "Links",
    "Mounts",
    "OnBuild",
    "RepoDigests",
    "RepoTags",
    "SecurityOpt",
    "Shell",
    "Ulimits",
    "VolumesFrom",
];

/// The fields that Docker's JSON omits if they are empty, but that a template can still read. Each entry has the fields
/// that identify the struct, the omitted fields, and their value. A nil map also stands for an empty struct.
const OMITTED_FIELDS: &[(&str, &str, Value)] = &[
    ("HostConfig", "SizeRw SizeRootFs", Value::Null(NilKind::Pointer)),
    ("OOMKilled", "Health", Value::Null(NilKind::Pointer)),
    ("AutoRemove", "Annotations StorageOpt Sysctls Tmpfs", Value::Null(NilKind::Map)),
    ("AutoRemove", "Init", Value::Null(NilKind::Pointer)),
    ("AutoRemove", "Mounts", Value::Null(NilKind::List)),
    ("AttachStdin", "ExposedPorts", Value::Null(NilKind::Map)),
    ("AttachStdin", "Healthcheck StopTimeout", Value::Null(NilKind::Pointer)),
    ("AttachStdin", "Shell", Value::Null(NilKind::List)),
    ("AttachStdin", "StopSignal", Value::Text(String::new())),
    ("Subnet", "Gateway IPRange", Value::Text(String::new())),
    ("RW", "Driver Name", Value::Text(String::new())),
    ("Type Target", "Source Consistency", Value::Text(String::new())),
    ("Type Target", "ReadOnly", Value::Bool(false)),
    ("Type Target", "BindOptions ImageOptions TmpfsOptions VolumeOptions", Value::Null(NilKind::Pointer)),
    ("Endpoint", "JobStatus PreviousSpec ServiceStatus UpdateStatus", Value::Null(NilKind::Pointer)),
    ("Spec", "Ports VirtualIPs", Value::Null(NilKind::List)),
    ("Mode", "Ports", Value::Null(NilKind::List)),
    ("TargetPort", "PublishedPort", Value::Integer(0)),
    ("TaskTemplate", "RollbackConfig UpdateConfig", Value::Null(NilKind::Pointer)),
    ("Replicated", "Global GlobalJob ReplicatedJob", Value::Null(NilKind::Pointer)),
    ("Global", "GlobalJob Replicated ReplicatedJob", Value::Null(NilKind::Pointer)),
    ("ReplicatedJob", "Global GlobalJob Replicated", Value::Null(NilKind::Pointer)),
    ("GlobalJob", "Global Replicated ReplicatedJob", Value::Null(NilKind::Pointer)),
    ("ContainerSpec", "Placement Resources", Value::Null(NilKind::Map)),
    ("ContainerSpec", "LogDriver", Value::Null(NilKind::Pointer)),
    ("ContainerSpec", "Networks", Value::Null(NilKind::List)),
    ("Platforms", "Constraints Preferences", Value::Null(NilKind::List)),
    ("Target", "Aliases", Value::Null(NilKind::List)),
    ("Image Isolation", "Args CapabilityAdd CapabilityDrop Command Configs Env", Value::Null(NilKind::List)),
    ("Image Isolation", "Groups Hosts Mounts Secrets Ulimits", Value::Null(NilKind::List)),
    ("Image Isolation", "DNSConfig Labels Sysctls", Value::Null(NilKind::Map)),
    ("Image Isolation", "Healthcheck Privileges StopGracePeriod", Value::Null(NilKind::Pointer)),
    ("Image Isolation", "Dir Hostname StopSignal User", Value::Text(String::new())),
    ("Image Isolation", "Init OpenStdin ReadOnly TTY", Value::Bool(false)),
    ("ConfigOnly", "Peers", Value::Null(NilKind::List)),
    ("ServiceID", "NetworksAttachments", Value::Null(NilKind::List)),
    ("ServiceID", "NodeID", Value::Text(String::new())),
    ("ServiceID", "Slot", Value::Integer(0)),
    ("PortStatus", "ContainerStatus", Value::Null(NilKind::Pointer)),
    ("PortStatus", "Err", Value::Text(String::new())),
    ("Description Spec", "ManagerStatus", Value::Null(NilKind::Pointer)),
    ("Reachability", "Leader", Value::Bool(false)),
    ("LocalNodeState", "Managers Nodes", Value::Integer(0)),
    ("LocalNodeState", "Cluster", Value::Null(NilKind::Pointer)),
];

impl StructValue {
    /// Returns the empty value of the field `name`, if this kind of struct omits that field from its JSON.
    pub(crate) fn omitted_field(&self, name: &str) -> Option<Value> {
        let has_field = |wanted: &str| self.fields.iter().any(|(field, _)| field == wanted);
        let mut entries = OMITTED_FIELDS.iter().filter(|(markers, ..)| markers.split(' ').all(has_field));
        entries.find(|(_, names, _)| names.split(' ').any(|it| it == name)).map(|(.., empty)| empty.clone())
    }
}

impl From<&Json> for Value {
    fn from(json: &Json) -> Self {
        Self::from_field("", json)
    }
}

impl Value {
    /// Creates a table row whose `.Label "key"` method looks up `labels`.
    pub fn row(json: &Json, labels: BTreeMap<String, String>) -> Self {
        match Self::from(json) {
            Self::Struct(mut record) => {
                record.labels = Some(labels);
                Self::Struct(record)
            }
            other => other,
        }
    }

    /// Creates a table header from the column title of each field. `.Label "a.b"` yields the last component of the
    /// label key.
    pub fn header(titles: BTreeMap<String, Value>) -> Self {
        let fields = titles.into_iter().collect();
        Self::Struct(Box::new(StructValue { fields, labels: None, is_header: true }))
    }

    /// Converts the JSON value of the field `name`. The field name resolves what JSON leaves ambiguous: whether an
    /// object is a map or a struct, and whether null is a nil list, map or pointer.
    fn from_field(name: &str, json: &Json) -> Self {
        match json {
            Json::Null if LIST_FIELDS.contains(&name) => Self::Null(NilKind::List),
            Json::Null if MAP_FIELDS.contains(&name) => Self::Null(NilKind::Map),
            Json::Null => Self::Null(NilKind::Pointer),
            Json::Bool(value) => Self::Bool(*value),
            Json::Number(number) => match number.as_i64() {
                Some(integer) => Self::Integer(integer),
                None => Self::Float(number.as_f64().unwrap_or(f64::NAN)),
            },
            Json::String(text) => Self::Text(text.clone()),
            Json::Array(items) => Self::List(items.iter().map(Self::from).collect()),
            Json::Object(object) => {
                let is_map =
                    object.is_empty() || MAP_FIELDS.contains(&name) || !object.keys().all(|key| is_exported_name(key));
                let fields = object.iter().map(|(key, value)| {
                    let data = value.as_str().filter(|_| name == "Spec" && key == "Data");
                    let bytes = data.and_then(|text| STANDARD.decode(text).ok());
                    (key.clone(), bytes.map_or_else(|| Self::from_field(key, value), Self::Bytes))
                });
                match is_map {
                    true => Self::Map(fields.collect()),
                    false => Self::Struct(Box::new(StructValue { fields: fields.collect(), ..StructValue::default() })),
                }
            }
        }
    }

    /// Converts the value to JSON. Struct fields keep their order, and map keys are sorted.
    pub fn to_json(&self) -> Json {
        match self {
            Self::None | Self::Null(_) => Json::Null,
            Self::Bool(value) => Json::Bool(*value),
            Self::Integer(value) => Json::from(*value),
            Self::Float(value) => Json::from(*value),
            Self::Text(text) => Json::String(text.clone()),
            Self::Bytes(bytes) => Json::String(STANDARD.encode(bytes)),
            Self::List(items) => items.iter().map(Self::to_json).collect(),
            Self::Map(map) => Json::Object(map.iter().map(|(key, value)| (key.clone(), value.to_json())).collect()),
            Self::Struct(record) => {
                Json::Object(record.fields.iter().map(|(key, value)| (key.clone(), value.to_json())).collect())
            }
        }
    }

    /// Returns whether the value is truthy. Zero, empty and missing values are false, and a struct is always true.
    pub fn is_true(&self) -> bool {
        match self {
            Self::None | Self::Null(_) => false,
            Self::Bool(value) => *value,
            Self::Integer(value) => *value != 0,
            Self::Float(value) => *value != 0.0,
            Self::Text(text) => !text.is_empty(),
            Self::Bytes(bytes) => !bytes.is_empty(),
            Self::List(items) => !items.is_empty(),
            Self::Map(map) => !map.is_empty(),
            Self::Struct(_) => true,
        }
    }

    /// Returns the Go type name, with as much detail as error messages need.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::None => "<nil>",
            Self::Null(NilKind::Pointer) => "nil",
            Self::Bool(_) => "bool",
            Self::Integer(_) => "int",
            Self::Float(_) => "float64",
            Self::Text(_) => "string",
            Self::Bytes(_) => "[]uint8",
            Self::List(items) if !items.iter().all(Self::is_text) => "[]interface {}",
            Self::List(_) | Self::Null(NilKind::List) => "[]string",
            Self::Map(map) if !map.values().all(Self::is_text) => "map[string]interface {}",
            Self::Map(_) | Self::Null(NilKind::Map) => "map[string]string",
            Self::Struct(_) => "struct",
        }
    }

    /// Formats the value as a Go template prints it (`%v`).
    pub fn print(&self) -> String {
        match self {
            Self::None => "<no value>".into(),
            Self::Null(NilKind::Pointer) => "<nil>".into(),
            Self::Null(NilKind::List) => "[]".into(),
            Self::Null(NilKind::Map) => "map[]".into(),
            Self::Bool(value) => value.to_string(),
            Self::Integer(value) => value.to_string(),
            Self::Float(value) => float_to_string(*value),
            Self::Text(text) => text.clone(),
            Self::Bytes(bytes) => format!("[{}]", join_with_spaces(bytes.iter().map(u8::to_string))),
            Self::List(items) => format!("[{}]", join_with_spaces(items.iter().map(Self::print_nested))),
            Self::Map(map) => {
                format!(
                    "map[{}]",
                    join_with_spaces(map.iter().map(|(key, value)| format!("{key}:{}", value.print_nested())))
                )
            }
            Self::Struct(record) => {
                format!("{{{}}}", join_with_spaces(record.fields.iter().map(|(_, value)| value.print_nested())))
            }
        }
    }

    /// Returns the approximate memory size of the value in bytes.
    pub fn size(&self) -> usize {
        let inside = match self {
            Self::Text(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::List(items) => items.iter().map(Self::size).sum(),
            Self::Map(map) => map.iter().map(|(key, value)| key.len() + value.size()).sum(),
            Self::Struct(record) => record.fields.iter().map(|(_, value)| value.size()).sum(),
            _ => 0,
        };
        size_of::<Self>() + inside
    }

    /// Returns the number of scalars in the value, including map keys.
    pub fn leaf_count(&self) -> usize {
        match self {
            Self::List(items) => items.iter().map(Self::leaf_count).sum(),
            Self::Map(map) => map.values().map(|value| 1 + value.leaf_count()).sum(),
            Self::Struct(record) => record.fields.iter().map(|(_, value)| value.leaf_count()).sum(),
            _ => 1,
        }
    }

    fn is_text(&self) -> bool {
        matches!(self, Self::Text(_))
    }

    /// Formats the value as an element of a list, map or struct, where a missing value prints as `<nil>`.
    fn print_nested(&self) -> String {
        if *self == Self::None { "<nil>".into() } else { self.print() }
    }
}

fn join_with_spaces(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(" ")
}

/// Returns whether `key` is an exported Go name, as struct fields in templates must be.
fn is_exported_name(key: &str) -> bool {
    key.starts_with(|c: char| c.is_ascii_uppercase()) && key.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
}

/// Formats a float like Go's `%v`, which uses an exponent for magnitudes below 1e-4 or from 1e6 upward.
pub fn float_to_string(value: f64) -> String {
    if value.is_nan() {
        return "NaN".into();
    }
    if value.is_infinite() {
        return if value > 0.0 { "+Inf".into() } else { "-Inf".into() };
    }
    let size = value.abs();
    if size != 0.0 && !(1e-4..1e6).contains(&size) { go_exponent(&format!("{value:e}")) } else { value.to_string() }
}

/// Converts an exponent from Rust's format to Go's, which has a sign and at least two digits.
pub fn go_exponent(text: &str) -> String {
    let Some((digits, power)) = text.split_once('e') else { return text.to_owned() };
    let (sign, power) = power.strip_prefix('-').map_or(('+', power), |power| ('-', power));
    let mut out = digits.to_owned();
    let _ = write!(out, "e{sign}{power:0>2}");
    out
}
