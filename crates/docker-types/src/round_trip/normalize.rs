//! The form in which dockerd returns a service's spec. Source: its Go types, and `daemon/cluster/convert`.

use serde_json::{Value, json};

use crate::types::ServiceSpec;

/// How dockerd treats a field, where the types of this crate do not say so.
enum Rule {
    /// The field is present if and only if the client sent it. The text is the JSON of its zero value.
    Pointer(&'static str),
    /// A zero value is left out.
    OmitEmpty,
    /// The value is a lower-case word with this default.
    Word(&'static str),
}

/// Each rule has the names of the objects, or lists of objects, to which it applies, and the names of their fields.
const RULES: &[(&[&str], &[&str], Rule)] = &[
    (&["Spec"], &["EndpointSpec"], Rule::Pointer("{}")),
    (&["TaskTemplate"], &["Resources", "RestartPolicy", "Placement"], Rule::Pointer("{}")),
    (&["Resources"], &["Limits", "Reservations"], Rule::Pointer("{}")),
    (&["ContainerSpec"], &["DNSConfig", "Healthcheck"], Rule::Pointer("{}")),
    (&["ContainerSpec"], &["Init"], Rule::Pointer("false")),
    (&["ContainerSpec"], &["Privileges"], Rule::Pointer(r#"{"NoNewPrivileges": false}"#)),
    (&["Privileges"], &["SELinuxContext"], Rule::Pointer(EMPTY_SELINUX_CONTEXT)),
    (&["Mounts"], &["VolumeOptions", "TmpfsOptions"], Rule::Pointer("{}")),
    (&["ContainerSpec"], &["OomScoreAdj"], Rule::OmitEmpty),
    (&["Limits", "Reservations"], &["NanoCPUs", "MemoryBytes", "Pids"], Rule::OmitEmpty),
    (&["Healthcheck"], &["Interval", "Timeout", "StartPeriod", "StartInterval", "Retries"], Rule::OmitEmpty),
    (&["TmpfsOptions"], &["SizeBytes", "Mode"], Rule::OmitEmpty),
    (&["DriverConfig", "LogDriver"], &["Name", "Options"], Rule::OmitEmpty),
    (&["Ports"], &["PublishedPort"], Rule::OmitEmpty),
    (&["UpdateConfig", "RollbackConfig"], &["Delay", "Monitor"], Rule::OmitEmpty),
    (&["UpdateConfig", "RollbackConfig"], &["FailureAction"], Rule::Word("pause")),
    (&["UpdateConfig", "RollbackConfig"], &["Order"], Rule::Word("stop-first")),
    (&["TaskTemplate"], &["Runtime"], Rule::Word("container")),
    (&["ContainerSpec"], &["Isolation"], Rule::Word("default")),
    (&["RestartPolicy"], &["Condition"], Rule::Word("any")),
    (&["Mounts"], &["Type"], Rule::Word("bind")),
    (&["EndpointSpec"], &["Mode"], Rule::Word("vip")),
    (&["Ports"], &["Protocol"], Rule::Word("tcp")),
    (&["Ports"], &["PublishMode"], Rule::Word("ingress")),
];

const EMPTY_SELINUX_CONTEXT: &str = r#"{"Disable": false, "User": "", "Role": "", "Type": "", "Level": ""}"#;

/// Serializes `spec`, which was read from `sent`. No key or value is copied from `sent`.
pub fn document(spec: &ServiceSpec, sent: &Value) -> Value {
    let mut shown = json!(spec);
    normalize("Spec", &mut shown, sent);
    shown
}

fn normalize(name: &str, shown: &mut Value, sent: &Value) {
    for (index, item) in shown.as_array_mut().into_iter().flatten().enumerate() {
        normalize(name, item, &sent[index]);
    }
    let Value::Object(fields) = shown else { return };

    for (_, keys, rule) in RULES.iter().filter(|(objects, ..)| objects.contains(&name)) {
        for key in *keys {
            rule.apply(fields.entry(*key).or_insert(Value::Null), field(sent, key));
        }
    }
    fields.retain(|_, value| !value.is_null());

    for (key, value) in fields.iter_mut().filter(|(_, value)| value.is_object() || value.is_array()) {
        normalize(key, value, field(sent, key));
    }
}

impl Rule {
    /// Changes a field, which is `null` if it is missing.
    fn apply(&self, shown: &mut Value, sent: &Value) {
        *shown = match self {
            Self::Pointer(_) if sent.is_null() => Value::Null,
            Self::Pointer(zero) if shown.is_null() => serde_json::from_str(zero).unwrap_or_default(),
            Self::OmitEmpty if [json!(0), json!(""), json!({})].contains(shown) => Value::Null,
            Self::Word(default) => match shown.as_str() {
                None | Some("") => Value::from(*default),
                Some(word) => Value::from(word.to_ascii_lowercase()),
            },
            _ => return,
        };
    }
}

/// Finds the value that [`crate::json::from_value`] reads for a field.
fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let mut fields = object.as_object().into_iter().flatten();
    let found = fields.rfind(|(key, value)| key.eq_ignore_ascii_case(name) && !value.is_null());
    found.map_or(&Value::Null, |(_, value)| value)
}
