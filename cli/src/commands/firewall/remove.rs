//! `orca firewall rm`.

use super::rule::{self, RuleArgs};
use crate::client::DaemonTarget;
use crate::error::Result;

/// Removes the rule for the given clients. Fails if there is none.
pub async fn remove(host: &DaemonTarget, args: RuleArgs) -> Result<()> {
    rule::set(host, args, None).await
}
