//! `orca stack rm`.

use api::control::RemoveStackRequest;
use compose::lifecycle::Lifecycle;
use compose::{Progress, StateWatch};

use super::services;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::{format, reporter};

/// Arguments of `orca stack rm`.
#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// Do not wait for stack removal
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    detach: Option<bool>,
    /// Names of the stacks
    #[arg(required = true)]
    stacks: Vec<String>,
}

pub async fn remove(host: &DaemonTarget, args: RemoveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    for stack in args.stacks {
        let services = services(&mut client, &stack).await?;
        let keys: Vec<String> = services.iter().map(|service| service.spec.key().to_owned()).collect();
        let session = reporter::session(&client);
        let before = StateWatch::open(&session, &stack).await?.next().await?;
        let request = RemoveStackRequest { stack: stack.clone(), services: Vec::new() };
        let since = client.control.remove_stack(request).await?.into_inner().version;
        for service in &services {
            format::write(&format!("Removing service {}\n", service.spec.name))?;
        }
        if args.detach != Some(true) {
            let (lifecycle, mut progress) = (Lifecycle::new(&session, &stack), Progress::new(&session));
            compose::down::wait_until_gone(lifecycle, &before, &keys, since, &mut progress).await?;
        }
    }
    Ok(())
}
