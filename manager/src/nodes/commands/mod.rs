//! The commands that change nodes and the settings of the cluster, and those that follow a restore.

pub(crate) mod alerts;
pub(crate) mod cluster;
pub(crate) mod membership;
pub(crate) mod replacements;
pub(crate) mod restore;
