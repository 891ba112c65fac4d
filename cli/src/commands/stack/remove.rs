//! `orca stack rm`.

use client::secrets::{self, Kind};
use compose::Progress;
use compose::lifecycle::Lifecycle;

use crate::client::{Client, DaemonTarget, services};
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
        let services = services::list_all(&mut client, Some(stack.clone())).await?;
        // Outside a swarm, the same manager has the Compose projects, which are not stacks.
        let exists = match services.first() {
            Some(service) => !service.spec.belongs_to_node(),
            None => has_labelled_objects(&mut client, &stack).await?,
        };
        if !exists {
            eprintln!("Nothing found in stack: {stack}");
            continue;
        }

        let keys: Vec<String> = services.iter().map(|service| service.spec.key().to_owned()).collect();
        let session = reporter::session(&client);
        let before = session.watch(&stack).await?.next().await?;
        let since = client::services::remove_stack(&client, &stack, Vec::new()).await?;
        for service in &services {
            format::write(&format!("Removing service {}\n", service.spec.name))?;
        }
        if args.detach != Some(true) {
            let lifecycle = Lifecycle::new(&session, &stack);
            let mut progress = Progress::new(&session);
            compose::down::wait_until_gone(lifecycle, &before, &keys, since, &mut progress).await?;
        }
    }
    Ok(())
}

/// Returns whether a network, secret or config has the stack's label. They remain when services are removed one by one.
async fn has_labelled_objects(client: &mut Client, stack: &str) -> Result<bool> {
    let networks = services::networks(client).await?;
    let secrets = secrets::list_all(client, Kind::Secret).await?;
    let configs = secrets::list_all(client, Kind::Config).await?;
    let others = secrets.into_iter().chain(configs).map(|it| it.labels);
    let mut labels = networks.into_iter().map(|it| it.spec.labels).chain(others);
    Ok(labels.any(|labels| labels.get(model::STACK_LABEL).is_some_and(|name| name == stack)))
}
