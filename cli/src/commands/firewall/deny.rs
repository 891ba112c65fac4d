//! `orca firewall deny`.

use model::FirewallAction;

use super::rule::{self, RuleArgs};
use crate::client::DaemonTarget;
use crate::error::Result;

/// Adds a rule that blocks the given clients from published ports.
pub async fn deny(host: &DaemonTarget, args: RuleArgs) -> Result<()> {
    rule::set(host, args, Some(FirewallAction::Deny)).await
}
