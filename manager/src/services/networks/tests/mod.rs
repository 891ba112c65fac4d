//! Tests of the commands on networks and addresses.

mod addresses;
pub(crate) mod networks;
