//! A project model before variable interpolation.

use crate::config;
use crate::error::Warning;
use crate::interpolate::variables::{self, Variable};
use crate::node::Node;

/// A canonical model in which `${NAME}` references have not been substituted.
#[derive(Debug, Clone)]
pub struct UninterpolatedModel {
    pub(crate) model: Node,
    /// Warnings in the order they were found.
    pub warnings: Vec<Warning>,
}

impl UninterpolatedModel {
    /// Returns the model as JSON with sorted keys.
    pub fn config_json(&self) -> serde_json::Value {
        self.model.to_json()
    }

    /// Returns the model as YAML with sorted keys.
    pub fn config_yaml(&self) -> String {
        config::yaml::to_string(&self.config_json())
    }

    /// Returns the sorted service names.
    pub fn service_names(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.model.entries("services").map(|(name, _)| name.as_str()).collect();
        names.sort_unstable();
        names
    }

    /// Returns the variables that the model references, sorted by name.
    pub fn variables(&self) -> Vec<Variable> {
        variables::extract(&self.model)
    }
}
