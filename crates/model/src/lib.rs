//! Orca's data model: ids, specs, objects, states and validation rules. Pure: no I/O, no clock, no randomness.
//!
//! - specs that users declare: [`ServiceSpec`], [`ContainerSpec`], [`NetworkSpec`], [`Stack`]
//! - objects in the store: [`Service`], [`Task`], [`Network`], [`Node`], [`Secret`], [`Config`], [`Cluster`]
//! - [`Assignments`], which a manager sends to an agent, and [`TaskStatus`], which the agent reports back
//! - [`api_socket`]: the mounts that give a container access to the API
//! - [`cgroup`]: the cgroup hierarchies of a host
//! - [`event`]: events and their filters
//! - [`file_tree`]: the bind-mounted files and directories that a stack stores as secrets
//! - [`grants`]: what the deployers of a stack may use
//! - [`ipam`]: requests to create a network, and the choice of its subnets
//! - [`proxy`]: the protocol between the agent and the HTTP proxy
//! - [`setting_label`]: the labels that set routes, schedules, canaries and volume policies
//! - [`shim`]: the protocol between the agent and a shim
//! - [`start_failure`]: the exit codes of a container that failed to start
//! - [`user`]: resolution of user and group names to ids
//! - [`variables`]: environment variables from secrets, and `$(NAME)` references
//! - Go and Docker syntax that several crates parse: [`duration`], [`size`], [`rfc3339`], [`time_spec`], [`glob`],
//!   [`filter`], [`signal`], [`path`], [`port`], [`capability`], [`dockerignore`]
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod access;
mod address;
mod address_reservation;
mod alert;
mod anti_affinity;
pub mod api_socket;
mod api_user;
mod assignment;
mod audit;
mod autoscale;
mod availability;
pub mod backoff;
mod backup;
mod canary;
pub mod capability;
mod certificate;
pub mod cgroup;
mod changed_keys;
mod cluster;
pub mod compose_label;
mod condition;
pub mod confinement;
mod container;
mod container_validation;
pub mod csv;
mod device;
mod diff;
mod dns;
pub mod dockerignore;
pub mod duration;
mod endpoint_options;
mod error_text;
pub mod event;
pub mod file_tree;
pub mod filter;
mod firewall;
pub mod glob;
pub mod grants;
mod group;
mod health;
mod htpasswd;
mod id;
pub mod ipam;
pub mod job_label;
mod job_run;
mod join_token;
pub mod link_alias;
pub mod load;
mod logging;
mod mesh;
mod metric;
mod mount;
mod name;
mod named_endpoint;
mod network;
mod network_driver;
mod object;
pub mod one_off;
pub mod path;
mod placement;
pub mod port;
mod probe;
pub mod proxy;
mod quarantine;
mod release;
mod resources;
mod revision;
pub mod rfc3339;
mod rootless;
mod route;
mod schedule;
mod scratch;
mod secret;
mod security;
mod service;
mod setting;
pub mod setting_label;
pub mod shell;
pub mod shim;
pub mod signal;
pub mod size;
mod slots;
pub mod spelling;
mod stack_label;
mod standby;
mod standby_assignment;
pub mod start_failure;
mod surviving_volume;
mod task;
mod task_counts;
mod templating;
pub mod tenant;
pub mod text;
mod time;
pub mod time_spec;
mod traffic;
mod unlock_key;
mod update_config;
pub mod user;
pub mod variables;
mod volume;
mod volume_access;
mod volume_coverage;
mod volume_driver;
mod volume_move;
mod volume_policy;

pub use address::*;
pub use address_reservation::*;
pub use alert::*;
pub use anti_affinity::*;
pub use api_user::*;
pub use assignment::*;
pub use audit::*;
pub use autoscale::*;
pub use backup::*;
pub use canary::*;
pub use certificate::*;
pub use cluster::*;
pub use condition::*;
pub use container::*;
pub use container_validation::{ULIMITS, mount_target_violation};
pub use device::*;
pub use diff::*;
pub use dns::*;
pub use endpoint_options::*;
pub use error_text::*;
pub use firewall::*;
pub use group::{GROUP_MEMBER_LABEL, GroupMember, MemberRole, MemberStatuses, TaskGroup};
pub use health::*;
pub use htpasswd::*;
pub use id::*;
pub use job_run::*;
pub use join_token::*;
pub use logging::*;
pub use mesh::*;
pub use metric::*;
pub use mount::*;
pub use name::*;
pub use named_endpoint::{ENDPOINTS_ATTRIBUTE, EndpointPort, NamedEndpoint};
pub use network::*;
pub use network_driver::*;
pub use object::*;
pub use placement::*;
pub use probe::*;
pub use quarantine::Quarantine;
pub use release::*;
pub use resources::*;
pub use revision::*;
pub use rootless::Rootless;
pub use route::*;
pub use schedule::*;
pub use secret::*;
pub use security::*;
pub use service::*;
pub use setting::*;
pub use slots::*;
pub use stack_label::*;
pub use standby::*;
pub use standby_assignment::*;
pub use surviving_volume::*;
pub use task::*;
pub use task_counts::*;
pub use templating::*;
pub use time::*;
pub use traffic::*;
pub use unlock_key::*;
pub use update_config::*;
pub use volume::*;
pub use volume_access::*;
pub use volume_coverage::*;
pub use volume_driver::{LOCAL_DRIVER, PLUGIN_ADVICE, parse_volume_driver};
pub use volume_move::*;
pub use volume_policy::*;
