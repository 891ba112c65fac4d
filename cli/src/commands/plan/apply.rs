//! `orca apply`: makes exactly the changes of a saved plan, or none.

use std::path::PathBuf;

use api::control::PlanResponse;
use compose::{Plan, networks};
use model::Service;

use super::{file, images};
use crate::client::{Client, DaemonTarget};
use crate::commands::service;
use crate::error::Result;
use crate::output::reporter;

/// Arguments of `orca apply`.
#[derive(Debug, clap::Args)]
pub struct ApplyArgs {
    #[command(flatten)]
    pub wait: service::WaitFlags,
    /// Plan file written by `orca plan -o FILE`
    file: PathBuf,
}

/// Applies a saved plan and waits for the services to converge.
pub async fn apply(host: &DaemonTarget, args: ApplyArgs) -> Result<()> {
    let saved = file::read(&args.file)?;
    let mut client = Client::connect(&DaemonTarget { for_projects: saved.is_project, ..host.clone() }).await?;
    images::check_unchanged(&client, &saved.image_ids).await?;
    saved.volumes.check_unchanged(&client).await?;

    let nodes = client.control.cluster_with_all_nodes().await?.nodes;
    let session = reporter::session(&client);
    let created = networks::create(&session, None, saved.networks).await?;
    let reply = client::services::apply_plan(&mut client, saved.encrypted).await;

    // After a lost connection, the managers may have applied the plan.
    if reply.as_ref().is_err_and(|status| status.code() != tonic::Code::Unavailable) {
        networks::discard(&session, created).await;
    }

    let reply = reply.map_err(service::change_failed)?;
    let plan = Plan {
        name: reply.stack.clone(),
        reply: PlanResponse { services: reply.services, ..PlanResponse::default() },
        nodes,
    };

    service::print_plan(&plan, &args.wait)?;
    let is_declared = |service: &Service| reply.declared.contains(&service.spec.name);
    let change = service::StackChange {
        stack: &reply.stack,
        release: reply.release,
        since: reply.version,
        operation: service::Operation::Update,
    };
    service::wait_for_stack(&mut client, change, &plan.reply.services, is_declared, &args.wait).await
}
