//! Reads alerts, and changes their targets and silences.

use api::client::Connection;
use api::control::ListAlertsRequest;
use api::types::NamedAlertTarget;
use model::{AlertChange, AlertTarget, Alerts};

use crate::error::Result;

/// Returns the alerts, the current silences, and the targets without their secrets.
pub async fn list(client: &mut Connection) -> Result<Alerts> {
    Ok(Alerts::try_from(client.control.list_alerts(ListAlertsRequest {}).await?.into_inner())?)
}

/// Applies `change`, and returns the same as [`list`].
pub async fn change(client: &mut Connection, change: AlertChange) -> Result<Alerts> {
    let response = client.control.change_alerts(api::types::AlertChange::from(change)).await?;
    Ok(Alerts::try_from(response.into_inner())?)
}

/// Creates a target. With `sends_test`, it is created only if it accepts a test message from the connected manager.
pub async fn create_target(client: &mut Connection, name: String, target: AlertTarget, sends_test: bool) -> Result<()> {
    // The managers reject a name that is taken, so a test would only be noise.
    if sends_test && !list(client).await?.targets.contains_key(&name) {
        let request = NamedAlertTarget { name: name.clone(), target: Some(target.clone().into()) };
        client.daemon.test_alert_target(request).await?;
    }

    change(client, AlertChange::CreateTarget { name, target }).await?;
    Ok(())
}

/// Makes the connected manager send a test message to the target `name`.
pub async fn test_target(client: &mut Connection, name: String) -> Result<()> {
    client.daemon.test_alert_target(NamedAlertTarget { name, target: None }).await?;
    Ok(())
}
