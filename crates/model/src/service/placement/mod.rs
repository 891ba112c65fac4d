//! Placement constraints and preferences.

mod anti_affinity;

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{Availability, Node, NodeId};
pub use anti_affinity::*;

/// The rules that determine on which nodes a service's tasks may run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Placement {
    /// The node to which tasks are pinned. `compose up` pins to the node where it ran, so that bind mounts and relative
    /// paths refer to that host.
    pub node: Option<NodeId>,
    /// Constraints that a node must satisfy.
    pub constraints: Vec<Constraint>,
    /// Node attributes, such as a zone label, in order of precedence. Tasks are spread evenly across the values of each
    /// attribute.
    pub preferences: Vec<Attribute>,
    /// The maximum number of the service's tasks per node. 0 means unlimited.
    pub max_replicas: u32,
    /// The services whose tasks these tasks stay away from.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub anti_affinity: Vec<crate::AntiAffinity>,
    /// The platforms that the image supports, such as `linux/amd64`. Empty if unknown.
    pub platforms: Vec<String>,
}

impl Placement {
    /// Returns the first constraint that `node` does not satisfy.
    pub fn unmet(&self, node: &Node) -> Option<&Constraint> {
        self.constraints.iter().find(|constraint| !constraint.is_met(node))
    }

    /// Returns the node's effective availability for these tasks. Tasks pinned to the node ignore pause and drain, like
    /// Compose containers on a Swarm node.
    pub fn availability(&self, node: &Node) -> Availability {
        if self.node == Some(node.id) { Availability::Active } else { node.spec.availability }
    }

    /// Returns whether the image supports the node's platform. Returns `true` if either platform is unknown.
    pub fn supports_platform(&self, node: &Node) -> bool {
        let os = node.description.os.as_str();
        let own = normalize_arch(&node.description.architecture);
        // Every x86_64 CPU runs 32-bit programs, but many ARM servers do not.
        let runs = |architecture: &str| normalize_arch(architecture) == own || (architecture, own) == ("386", "x86_64");
        let matches_node =
            |platform: &String| platform.split('/').next() == Some(os) && platform.split('/').nth(1).is_some_and(runs);
        self.platforms.is_empty() || own.is_empty() || self.platforms.iter().any(matches_node)
    }
}

/// A node attribute that placement constraints and preferences can refer to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Attribute {
    /// `node.id`
    Id,
    /// `node.hostname`
    Hostname,
    /// `node.ip`: the node's advertise address. A constraint compares it with an address or a subnet.
    Ip,
    /// `node.role`
    Role,
    /// `node.platform.os`
    Os,
    /// `node.platform.arch`
    Arch,
    /// `node.labels.KEY`: a label that the cluster operator set on the node.
    NodeLabel(String),
    /// `engine.labels.KEY`: a label configured on the node's daemon.
    EngineLabel(String),
}

impl Attribute {
    /// Returns the attribute's value for `node`. A missing label yields an empty string.
    pub fn value<'a>(&self, node: &'a Node) -> std::borrow::Cow<'a, str> {
        let description = &node.description;
        match self {
            Self::Id => node.id.to_string().into(),
            Self::Hostname => description.hostname.as_str().into(),
            Self::Ip => node.address.as_str().into(),
            // A standalone node has no key yet and acts as its own manager.
            Self::Role if node.key.is_empty() => "manager".into(),
            Self::Role => node.spec.role.as_str().into(),
            Self::Os => description.os.as_str().into(),
            Self::Arch => normalize_arch(&description.architecture).into(),
            Self::NodeLabel(key) => node.spec.labels.get(key).map_or("", String::as_str).into(),
            Self::EngineLabel(key) => description.labels.get(key).map_or("", String::as_str).into(),
        }
    }
}

/// Normalizes Go's architecture names to those of the kernel.
fn normalize_arch(name: &str) -> &str {
    match name {
        "amd64" | "x86-64" => "x86_64",
        "arm64" => "aarch64",
        name => name,
    }
}

impl fmt::Display for Attribute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id => f.write_str("node.id"),
            Self::Hostname => f.write_str("node.hostname"),
            Self::Ip => f.write_str("node.ip"),
            Self::Role => f.write_str("node.role"),
            Self::Os => f.write_str("node.platform.os"),
            Self::Arch => f.write_str("node.platform.arch"),
            Self::NodeLabel(key) => write!(f, "node.labels.{key}"),
            Self::EngineLabel(key) => write!(f, "engine.labels.{key}"),
        }
    }
}

/// The error returned for an invalid placement constraint or preference.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// The node attribute is unknown.
    #[error(
        "unknown node attribute {0:?}: expected node.id, node.hostname, node.ip, node.role, node.platform.os, node.platform.arch, node.labels.KEY or engine.labels.KEY"
    )]
    Attribute(String),
    /// The constraint has no comparison operator.
    #[error(
        "invalid constraint {0:?}: expected one of == and !=, as in node.role==worker, or `in (A, B)`, `exists` or `missing`"
    )]
    Operator(String),
    /// The constraint has no value.
    #[error("invalid constraint {0:?}: missing value after the operator")]
    Value(String),
    /// The anti-affinity rule is malformed.
    #[error("invalid anti-affinity rule: {0}")]
    AntiAffinity(String),
}

/// Truncates user input for an error message.
fn truncate(text: &str) -> String {
    text.chars().take(80).collect()
}

impl FromStr for Attribute {
    type Err = PlacementError;

    fn from_str(text: &str) -> Result<Self, PlacementError> {
        // As in Swarm, only the key of a label is case-sensitive.
        let lower = text.to_ascii_lowercase();
        let label = |prefix: &str| {
            lower.strip_prefix(prefix).filter(|key| !key.is_empty()).map(|_| text[prefix.len()..].to_owned())
        };

        match lower.as_str() {
            "node.id" => Ok(Self::Id),
            "node.hostname" => Ok(Self::Hostname),
            "node.ip" => Ok(Self::Ip),
            "node.role" => Ok(Self::Role),
            "node.platform.os" => Ok(Self::Os),
            "node.platform.arch" => Ok(Self::Arch),
            _ => label("node.labels.")
                .map(Self::NodeLabel)
                .or_else(|| label("engine.labels.").map(Self::EngineLabel))
                .ok_or_else(|| PlacementError::Attribute(truncate(text))),
        }
    }
}

impl TryFrom<String> for Attribute {
    type Error = PlacementError;

    fn try_from(text: String) -> Result<Self, PlacementError> {
        text.parse()
    }
}

impl From<Attribute> for String {
    fn from(attribute: Attribute) -> Self {
        attribute.to_string()
    }
}

/// A placement constraint, such as `node.role==worker`. Equality ignores the spelling.
#[derive(Debug, Clone, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Constraint {
    attribute: Attribute,
    test: Test,
    /// `false` for `!=` and `missing`, which negate the test.
    equal: bool,
    /// The value to compare with. The comparison is case-insensitive, as in Swarm.
    value: String,
    /// The constraint as it was written, which `docker service update --constraint-rm` compares.
    text: String,
}

/// What a constraint tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Test {
    /// The attribute has the value.
    Value,
    /// The attribute has one of the values, which commas separate.
    List,
    /// The node has the attribute, even if it is empty.
    Presence,
}

impl PartialEq for Constraint {
    fn eq(&self, other: &Self) -> bool {
        self.attribute == other.attribute
            && self.test == other.test
            && self.equal == other.equal
            && self.value == other.value
    }
}

impl Constraint {
    /// The node label with the constraints that the node meets in place of a lost one, separated by `;`.
    pub const MET_LABEL: &str = "io.orca.meets";

    /// Returns the attribute that the constraint compares.
    pub fn attribute(&self) -> &Attribute {
        &self.attribute
    }

    /// Returns whether `node` satisfies the constraint.
    pub fn is_met(&self, node: &Node) -> bool {
        let is_listed = |list: &String| list.split(';').any(|text| text.parse::<Self>().is_ok_and(|it| it == *self));
        self.matches(node) || node.spec.labels.get(Self::MET_LABEL).is_some_and(is_listed)
    }

    /// Returns whether the constraint asks for `node` by its name, address or a label. Its role and platform say too
    /// little, and so does what a node lacks.
    pub fn selects(&self, node: &Node) -> bool {
        let is_specific = !matches!(self.attribute, Attribute::Role | Attribute::Os | Attribute::Arch);
        is_specific && self.equal && self.is_met(node)
    }

    /// Parses `ATTRIBUTE in (A, B)`, `ATTRIBUTE exists` or `ATTRIBUTE missing`, which Swarm rejects.
    fn parse_extension(text: &str) -> Result<Self, PlacementError> {
        let malformed = || PlacementError::Operator(truncate(text));
        let (attribute, rest) = text.trim().split_once(' ').ok_or_else(malformed)?;

        let (test, equal, value) = match rest.trim() {
            "exists" => (Test::Presence, true, String::new()),
            "missing" => (Test::Presence, false, String::new()),
            rest => {
                let list = rest.strip_prefix("in").and_then(|it| it.trim().strip_prefix('(')?.strip_suffix(')'));
                let values = Vec::from_iter(list.ok_or_else(malformed)?.split(',').map(str::trim));
                if values.contains(&"") {
                    return Err(PlacementError::Value(truncate(text)));
                }
                (Test::List, true, values.join(","))
            }
        };
        Ok(Self { attribute: attribute.parse()?, test, equal, value, text: text.to_owned() })
    }

    fn matches(&self, node: &Node) -> bool {
        match (self.test, &self.attribute) {
            (Test::Value, _) => self.matches_value(node, &self.value),
            (Test::List, _) => self.value.split(',').any(|value| self.matches_value(node, value)),
            (Test::Presence, Attribute::NodeLabel(key)) => node.spec.labels.contains_key(key) == self.equal,
            (Test::Presence, Attribute::EngineLabel(key)) => node.description.labels.contains_key(key) == self.equal,
            (Test::Presence, _) => self.equal,
        }
    }

    fn matches_value(&self, node: &Node, value: &str) -> bool {
        if self.attribute == Attribute::Ip
            && let Ok(address) = node.address.parse::<std::net::IpAddr>()
        {
            let is_inside = value.parse().ok().map(|subnet: crate::IpSubnet| subnet.contains(address));
            let is_same = value.parse().ok().map(|other: std::net::IpAddr| other == address);
            // As in Swarm, a malformed value matches no node, even with `!=`.
            return is_inside.or(is_same) == Some(self.equal);
        }
        let value = if self.attribute == Attribute::Arch { normalize_arch(value) } else { value };
        self.attribute.value(node).eq_ignore_ascii_case(value) == self.equal
    }
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl FromStr for Constraint {
    type Err = PlacementError;

    fn from_str(text: &str) -> Result<Self, PlacementError> {
        let split = |operator: &str| text.split_once(operator);
        let (equal, (attribute, value)) = match (split("=="), split("!=")) {
            (Some(parts), None) => (true, parts),
            (None, Some(parts)) => (false, parts),
            // The first operator applies. The second is part of the value.
            (Some(equal), Some(other)) if equal.0.len() < other.0.len() => (true, equal),
            (Some(_), Some(other)) => (false, other),
            (None, None) => return Self::parse_extension(text),
        };

        let value = value.trim().to_owned();
        if value.is_empty() {
            return Err(PlacementError::Value(truncate(text)));
        }
        Ok(Self { attribute: attribute.trim().parse()?, test: Test::Value, equal, value, text: text.to_owned() })
    }
}

impl TryFrom<String> for Constraint {
    type Error = PlacementError;

    fn try_from(text: String) -> Result<Self, PlacementError> {
        text.parse()
    }
}

impl From<Constraint> for String {
    fn from(constraint: Constraint) -> Self {
        constraint.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Meta, NodeDescription, NodeState};

    fn node() -> Node {
        let mut description = NodeDescription {
            hostname: "host1".into(),
            architecture: "x86_64".into(),
            os: "linux".into(),
            ..NodeDescription::default()
        };

        description.labels.insert("disk".into(), "ssd".into());
        let mut node = Node::new(NodeId::from_random(1), Meta::default(), description, NodeState::Ready);
        node.key = vec![1];
        node.spec.role = crate::NodeRole::Manager;
        node.spec.labels.insert("rack".into(), "b".into());
        node
    }

    #[test]
    fn constraints_parse_and_match_as_in_swarm() {
        let own = format!("node.id == {}", node().id);
        let met = [
            own.as_str(),
            "node.hostname==HOST1",
            "node.role != worker",
            "node.platform.os==linux",
            "node.platform.arch==amd64",
            "node.labels.rack==b",
            "node.labels.none!=x",
            "engine.labels.disk == ssd",
        ];

        for text in met {
            let constraint: Constraint = text.parse().unwrap();
            assert!(constraint.is_met(&node()), "{text}");
            let other = Constraint { equal: !constraint.equal, ..constraint.clone() };
            assert!(!other.is_met(&node()), "{other}");
            assert_eq!(constraint.to_string(), text);
            assert_eq!(text.replace(' ', "").parse::<Constraint>().unwrap(), constraint);
        }
    }

    #[test]
    fn constraints_test_lists_and_presence() {
        let mut node = node();
        node.spec.labels.insert("gpu".into(), String::new());

        for (text, expected) in [
            ("node.labels.rack in (a, B)", true),
            ("node.labels.rack in (a,c)", false),
            ("node.labels.rack==a,b", false),
            ("node.platform.arch in (arm64, amd64)", true),
            ("node.labels.gpu exists", true),
            ("node.labels.gpu missing", false),
            ("engine.labels.gpu exists", false),
            ("engine.labels.gpu missing", true),
            ("node.hostname exists", true),
        ] {
            assert_eq!(text.parse::<Constraint>().unwrap().is_met(&node), expected, "{text}");
        }
        assert_ne!("node.id in (a,b)".parse::<Constraint>(), "node.id==a,b".parse::<Constraint>());
    }

    #[test]
    fn ip_constraint_takes_an_address_or_subnet() {
        for (address, value, expected) in [
            ("10.1.2.3", "10.1.2.3", [true, false]),
            ("10.1.2.3", "10.1.2.9/24", [true, false]),
            ("10.1.2.3", "10.1.3.0/24", [false, true]),
            ("fd00::5", "fd00:0::5", [true, false]),
            ("fd00::5", "10.0.0.0/8", [false, true]),
            ("10.1.2.3", "10.1.2.300", [false, false]),
        ] {
            let node = Node { address: address.into(), ..node() };
            let is_met =
                |operator: &str| format!("node.ip{operator}{value}").parse::<Constraint>().unwrap().is_met(&node);
            assert_eq!(["==", "!="].map(is_met), expected, "{value}");
        }
    }

    #[test]
    fn invalid_constraints_are_rejected_with_reason() {
        for (text, expected) in [
            ("node.role", "expected one of == and !="),
            ("node.role=manager", "expected one of == and !="),
            ("node.role in (a,)", "missing value"),
            ("node.role in a", "in (A, B)"),
            ("node.role==", "missing value"),
            ("node.colour==red", "node.colour"),
            ("node.labels.==red", "node.labels"),
        ] {
            let error = text.parse::<Constraint>().unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }

        let value = "node.labels.a==b!=c".parse::<Constraint>().unwrap();
        assert!(value.equal);
        assert!(value.value == "b!=c");
    }
}
