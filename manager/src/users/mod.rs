//! Users and what they may do: accounts, the grants of stacks, authorization of requests, and the limits of deployers.
//! Pure.

pub(crate) mod accounts;
mod alert_view;
pub mod authz;
pub mod deployer;
pub(crate) mod grants;
