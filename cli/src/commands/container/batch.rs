//! Runs an operation on several named containers and reports the result for each.

use api::node::Container;
use clap::Args;
use futures::stream::{self, Stream, StreamExt};

use crate::client::{Client, DaemonTarget, locate};
use crate::error::{Error, Result};
use crate::output::format;

/// A list of containers
#[derive(Debug, Args)]
pub struct ContainerNames {
    /// Container names or IDs
    #[arg(required = true)]
    pub containers: Vec<String>,
}

impl ContainerNames {
    pub fn names(&self) -> &[String] {
        &self.containers
    }
}

/// The maximum number of containers that a command processes concurrently, as in Docker. `orca start` does not use this
/// limit: it starts containers one at a time, because each may depend on those named before it.
pub const MAX_CONCURRENT: usize = 50;

/// Runs `action` on each named container. Prints the name on success and the error on failure, in the order of `names`.
pub async fn for_each_container<F>(
    host: &DaemonTarget,
    names: &[String],
    verb: &str,
    concurrency: usize,
    action: F,
) -> Result<()>
where
    F: AsyncFn(&mut Client, Container) -> Result<()>,
{
    let client = Client::connect(host).await?;
    let client = &client;
    let action = &action;
    let results = stream::iter(names).map(|name| async move {
        let mut client = client.clone();
        let container = match inspect(&mut client, name).await {
            Err(error @ Error::Daemon { missing: true, .. }) => {
                return Err(as_task(&client, name).await.unwrap_or(error));
            }
            found => found?,
        };
        action(&mut client, container).await
    });
    report_results(Some(verb), stream::iter(names).zip(results.buffered(concurrency))).await
}

/// Returns the error for a name that is not a container of this node, if `exec` and `logs` would find a task by it.
async fn as_task(client: &Client, name: &str) -> Option<Error> {
    let (mut client, container) = locate::find(client, name).await.ok()?;
    let service = inspect(&mut client, &container).await.ok()?.task?.service;
    let service = client::services::fetch(&mut client, &service).await.ok()?.spec;

    let name = &service.name;
    let stop = match service.mode {
        model::ServiceMode::Replicated { .. } => format!("stop it with `orca service scale {name}=0`"),
        _ => format!("remove it with `orca service rm {name}`"),
    };
    Some(Error::Precondition(format!(
        "it is a task of the service {name}. Restart the service with `orca service update --force {name}`, or {stop}"
    )))
}

/// Prints the container name for each success and an error message for each failure. Returns exit code 1 if any
/// operation failed. Without a `verb`, each error must itself say what failed.
pub async fn report_results<'a>(
    verb: Option<&str>,
    results: impl Stream<Item = (&'a String, Result<()>)>,
) -> Result<()> {
    let mut results = std::pin::pin!(results);
    let mut failures = 0;
    while let Some((name, result)) = results.next().await {
        match result {
            Ok(()) => drop(format::write(&format!("{name}\n"))),
            Err(error) => {
                failures += 1;
                match verb {
                    Some(verb) => eprintln!("orca: cannot {verb} {name}: {error}"),
                    None => eprintln!("orca: {error}"),
                }
            }
        }
    }
    if failures == 0 { Ok(()) } else { Err(Error::Exit(1)) }
}

/// Inspects a container by name or ID, without computing its size.
pub async fn inspect(client: &mut Client, name: &str) -> Result<Container> {
    Ok(client::containers::inspect(client, name).await?)
}
