//! `orca firewall allow`.

use model::FirewallAction;

use super::rule::{self, RuleArgs};
use crate::client::DaemonTarget;
use crate::error::Result;

/// Adds a rule that lets the given clients reach published ports.
pub async fn allow(host: &DaemonTarget, args: RuleArgs) -> Result<()> {
    rule::set(host, args, Some(FirewallAction::Allow)).await
}
