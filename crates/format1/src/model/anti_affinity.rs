//! Rules that keep the tasks of services apart.

use std::fmt;
use std::str::FromStr;

use crate::model::{Attribute, PlacementError, Service};

/// A rule that keeps the tasks of a service away from those of another one, or from each other.
#[derive(Clone, PartialEq, Eq)]
pub struct AntiAffinity {
    /// The key of a service in the same stack, or else the full name of a service.
    pub service: String,
    /// Whether a task stays pending if no node meets the rule. Otherwise, the rule only ranks the nodes.
    pub is_required: bool,
    /// The attribute whose value must differ between the nodes of the tasks.
    pub topology: Attribute,
}

impl Default for AntiAffinity {
    fn default() -> Self {
        Self { service: String::new(), is_required: true, topology: Attribute::Id }
    }
}

impl AntiAffinity {
    /// Sets one of [`Self::KEYS`].
    ///
    /// # Errors
    /// Returns the reason why the key or its value is invalid.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        match key {
            "service" => {
                crate::model::check_object_name("service", value).map_err(|error| error.to_string())?;
                self.service = value.to_owned();
            }
            "required" => self.is_required = value.parse().map_err(|_| "required must be true or false")?,
            "topology" if value.contains([',', ';']) => return Err("topology must be one node attribute".into()),
            "topology" => self.topology = value.parse::<Attribute>().map_err(|error| error.to_string())?,
            _ => return Err("the keys are service, required and topology".into()),
        }
        Ok(())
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

impl Service {
    /// Returns the anti-affinity rules of the newest and the serving revision, and of the reserve.
    pub fn anti_affinity(&self) -> impl Iterator<Item = &AntiAffinity> {
        let serving =
            self.serving().into_iter().chain(self.usable_reserve()).flat_map(|it| &it.spec.placement.anti_affinity);
        self.spec.placement.anti_affinity.iter().chain(serving)
    }
}
