//! Rules that keep the tasks of services apart.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{Attribute, Node, NodeId, PlacementError, Service, ServiceMode, ServiceSpec};

/// The most rules of one service. The scheduler checks each of them for every node.
const RULES_MAX: usize = 64;

/// A rule that keeps the tasks of a service away from those of another one, or from each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AntiAffinity {
    /// The key of a service in the same stack, or else the full name of a service.
    pub service: String,
    /// Whether a task stays pending if no node meets the rule. Otherwise, the rule only ranks the nodes.
    pub is_required: bool,
    /// The attribute whose value must differ between the nodes of the tasks.
    pub topology: Attribute,
}

/// The nodes that a rule treats as one place, such as a zone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopologyDomain {
    Node(NodeId),
    Value(String),
}

impl Default for AntiAffinity {
    fn default() -> Self {
        Self { service: String::new(), is_required: true, topology: Attribute::Id }
    }
}

impl AntiAffinity {
    /// The keys of the long form.
    pub const KEYS: [&str; 3] = ["service", "required", "topology"];

    /// Sets one of [`Self::KEYS`].
    ///
    /// # Errors
    /// Returns the reason why the key or its value is invalid.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        match key {
            "service" => {
                crate::check_object_name("service", value).map_err(|error| error.to_string())?;
                self.service = value.to_owned();
            }
            "required" => self.is_required = value.parse().map_err(|_| "required must be true or false")?,
            "topology" if value.contains([',', ';']) => return Err("topology must be one node attribute".into()),
            "topology" => self.topology = value.parse::<Attribute>().map_err(|error| error.to_string())?,
            _ => return Err("the keys are service, required and topology".into()),
        }
        Ok(())
    }

    /// Returns the domain of `node`. A node without the topology's label is a separate domain.
    pub fn domain(&self, node: &Node) -> TopologyDomain {
        let value = (self.topology != Attribute::Id).then(|| self.topology.value(node).to_ascii_lowercase());
        value.filter(|it| !it.is_empty()).map_or(TopologyDomain::Node(node.id), TopologyDomain::Value)
    }

    /// Returns the one among `services` that this rule of `owner` names. A deployer's rule stays within its stack.
    pub fn target<'a>(&self, owner: &Service, services: impl Iterator<Item = &'a Service>) -> Option<&'a Service> {
        let is_sibling = |it: &Service| it.spec.owning_stack() == owner.spec.owning_stack();
        let has_key = |it: &Service| is_sibling(it) && it.spec.key() == self.service;
        let has_name = |it: &Service| it.spec.name == self.service && (is_sibling(it) || owner.confined_to().is_none());

        services.filter(|it| has_key(it) || has_name(it)).max_by_key(|it| has_key(it))
    }
}

impl fmt::Display for AntiAffinity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.service)?;
        if !self.is_required {
            f.write_str(",required=false")?;
        }
        if self.topology != Attribute::Id {
            write!(f, ",topology={}", self.topology)?;
        }
        Ok(())
    }
}

impl FromStr for AntiAffinity {
    type Err = PlacementError;

    /// Parses `[service=]NAME[,required=BOOL][,topology=ATTRIBUTE]`.
    fn from_str(text: &str) -> Result<Self, PlacementError> {
        let settings = text.split(',').map(str::trim).map(|it| it.split_once('=').unwrap_or(("service", it)));
        if settings.clone().filter(|(key, _)| *key == "service").count() != 1 {
            return Err(PlacementError::AntiAffinity("it must name exactly one service".into()));
        }

        let mut rule = Self::default();
        for (key, value) in settings {
            rule.set(key, value).map_err(PlacementError::AntiAffinity)?;
        }
        Ok(rule)
    }
}

impl TryFrom<String> for AntiAffinity {
    type Error = PlacementError;

    fn try_from(text: String) -> Result<Self, PlacementError> {
        text.parse()
    }
}

impl From<AntiAffinity> for String {
    fn from(rule: AntiAffinity) -> Self {
        rule.to_string()
    }
}

impl Service {
    /// Returns the anti-affinity rules of all revisions.
    pub fn anti_affinity(&self) -> impl Iterator<Item = &AntiAffinity> {
        let earlier = self.revisions.iter().flat_map(|it| &it.spec.placement.anti_affinity);
        self.spec.placement.anti_affinity.iter().chain(earlier)
    }
}

impl ServiceSpec {
    /// Checks the anti-affinity rules and the order of the replicas.
    ///
    /// # Errors
    /// Returns the reason why they do not suit the service.
    pub fn validate_scheduling(&self) -> Result<(), String> {
        let rules = self.placement.anti_affinity.len();
        if rules > RULES_MAX {
            Err(format!("{rules} anti-affinity rules are too many: use at most {RULES_MAX}"))
        } else if !self.is_swarm() && (rules > 0 || self.ordered) {
            Err("anti-affinity and ordered replicas need a swarm service: use `orca stack deploy -c FILE STACK`".into())
        } else if self.ordered && !matches!(self.mode, ServiceMode::Replicated { .. }) {
            Err("only a replicated service can be ordered: remove x-orca-ordered (--ordered)".into())
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_round_trip_and_malformed_ones_are_rejected() {
        for text in ["db", "db,required=false,topology=node.labels.zone"] {
            assert_eq!(format!("service={text}").parse::<AntiAffinity>().unwrap().to_string(), text);
        }
        for text in ["", "db,cache", "required=true", "db,required=maybe", "db,topology=zone", "db,weight=1"] {
            assert!(text.parse::<AntiAffinity>().is_err(), "{text}");
        }
    }

    #[test]
    fn settings_come_and_go_with_their_labels() {
        let labels = [("io.orca.anti-affinity", "db; web,required=false"), ("io.orca.ordered", "true")];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let mut before = ServiceSpec { labels, ..ServiceSpec::default() };
        before.apply_labels().unwrap();
        assert_eq!((before.placement.anti_affinity.len(), before.ordered), (2, true));

        let mut after = ServiceSpec { labels: Default::default(), ..before.clone() };
        after.update_from_labels(Some(&before)).unwrap();
        assert_eq!(after, ServiceSpec::default());
    }
}
