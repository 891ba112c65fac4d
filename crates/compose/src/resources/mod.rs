//! What a project's services use: networks, volumes, routes, secrets and backup targets.

pub(crate) mod backup_targets;
pub(crate) mod external;
pub(crate) mod findings;
pub mod networks;
pub mod routes;
pub(crate) mod volumes;
pub mod withheld;
