//! Converts Kubernetes manifests to a Compose document for a stack. Pure.
//!
//! | module | purpose |
//! |---|---|
//! | `manifests`, `schema` | parse the input, and check each object against its `k8s-openapi` type |
//! | `object`, `unread` | record which fields are read, and warn about all others |
//! | `workload`, `pod`, `rollout`, `placement`, `scaling`, `hooks` | turn each workload into a service and its group |
//! | `services`, `ingress` | add names, published ports, and the routes of Ingresses and HTTPRoutes |
//! | `network_policy`, `api_access` | find what a stack cannot provide |
//! | `document`, `data` | collect the output, and keep secret values apart |
//!
//! `docs/reference/kubernetes.md` describes the mapping.
#![forbid(unsafe_code)]

mod api_access;
mod conversion;
mod data;
mod diagnostic;
mod document;
mod hooks;
mod ingress;
mod manifests;
mod network_policy;
mod object;
mod options;
mod origin;
mod placement;
mod pod;
mod quantity;
mod rollout;
mod scaling;
mod schema;
mod selector;
mod services;
#[cfg(test)]
mod tests;
mod unread;
mod workload;

pub use conversion::{Conversion, convert};
pub use diagnostic::{Diagnostic, Errors};
pub use options::{Input, Options, Release};
pub use origin::{Origin, Origins};
pub use quantity::Quantity;
