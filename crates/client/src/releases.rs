//! The checks that come before a new release of a stack, and the wait for its verdict.

use std::collections::BTreeSet;

use api::client::Connection;
use api::client::retry::{RETRY_TIMEOUT, RetryWindow};
use api::control::plan_request::Change;
use api::control::{
    GetReleaseRequest, ListReleasesRequest, ListServicesRequest, ListStacksRequest, PlanRequest, PlanResponse,
    ReleaseSummary, RollbackStackRequest,
};
use api::image::{PinMode, PinRequest};
use api::types::ReleaseStatus;
use model::confinement::is_own_image;
use model::{Release, ServiceSpec, StackSummary};
use oci::Reference;
use tonic::{Code, Status};

use crate::private_images::private_images;

/// The release that a stack had when a command began. Scaling and changes to other stacks create no release.
pub struct Baseline {
    stack: String,
    /// The number and time of the release. Numbers start again after the stack is removed.
    release: Option<(u64, i64)>,
}

impl Baseline {
    /// Reads the current release of `stack`, which need not exist.
    pub async fn read(client: &Connection, stack: &str) -> Result<Self, Status> {
        let release = newest(client, stack).await?.map(|release| (release.number, release.at));
        Ok(Self { stack: stack.to_owned(), release })
    }

    /// Fails if the stack has a newer release.
    pub async fn check(&self, client: &Connection) -> Result<(), Status> {
        let Self { stack, release } = self;
        let newer = newest(client, stack).await?.filter(|it| Some((it.number, it.at)) != *release);
        let Some(ReleaseSummary { number, actor, .. }) = newer else { return Ok(()) };
        Err(Status::failed_precondition(format!(
            "{actor} deployed release {number} of stack {stack} in the meantime, so nothing was changed; see \
             `orca stack history {stack}`, and run the command again to replace that release"
        )))
    }
}

/// Returns whether any release of the stack has succeeded, and the stack is not being removed.
pub async fn is_installed(client: &Connection, stack: &str) -> Result<bool, Status> {
    let request = ListReleasesRequest { stack: stack.to_owned() };
    Ok(client.control.clone().list_releases(request).await?.into_inner().installed)
}

async fn newest(client: &Connection, stack: &str) -> Result<Option<ReleaseSummary>, Status> {
    let request = ListReleasesRequest { stack: stack.to_owned() };
    Ok(client.control.clone().list_releases(request).await?.into_inner().releases.pop())
}

/// Describes the stacks that have releases, or only the one with this `name`.
pub async fn summaries(client: &Connection, name: Option<&str>) -> Result<Vec<StackSummary>, Status> {
    let request = ListStacksRequest { name: name.map(str::to_owned) };
    let stacks = client.control.clone().list_stacks(request).await?.into_inner().stacks;
    stacks.into_iter().map(|stack| Ok(stack.try_into()?)).collect()
}

/// Returns the release `number` of `stack`, or else its last one that has succeeded.
///
/// # Errors
/// Fails if there is no such release, or if it has not succeeded.
pub async fn successful(client: &Connection, stack: &str, number: Option<u64>) -> Result<Release, Status> {
    let mut control = client.control.clone();
    let all = control.list_releases(ListReleasesRequest { stack: stack.to_owned() }).await?.into_inner().releases;
    let is_wanted =
        |it: &&ReleaseSummary| it.status() == ReleaseStatus::Succeeded && number.is_none_or(|n| n == it.number);
    let Some(found) = all.iter().rfind(is_wanted) else {
        let which = number.map(|number| format!(" {number}")).unwrap_or_default();
        return Err(Status::failed_precondition(format!(
            "stack {stack} has no successful release{which}: see `orca stack history {stack}`"
        )));
    };

    let release = control.get_release(GetReleaseRequest { stack: stack.to_owned(), number: found.number }).await?;
    Ok(release.into_inner().try_into()?)
}

/// Returns the releases of a stack, oldest first. Retries while no manager responds.
pub async fn list(client: &Connection, stack: &str) -> crate::Result<Vec<ReleaseSummary>> {
    let mut retry = RetryWindow::new(RETRY_TIMEOUT, drop);
    loop {
        match client.control.clone().list_releases(ListReleasesRequest { stack: stack.to_owned() }).await {
            Ok(reply) => return Ok(reply.into_inner().releases),
            Err(status) => retry.wait_to_retry(status).await?,
        }
    }
}

/// Waits until a release is no longer running, also across a change of the leader. A release that is no longer stored
/// counts as replaced.
pub async fn wait_for_verdict(client: &Connection, stack: &str, number: u64) -> crate::Result<ReleaseSummary> {
    let mut retry = RetryWindow::new(RETRY_TIMEOUT, drop);
    loop {
        match client.control.clone().wait_release(GetReleaseRequest { stack: stack.to_owned(), number }).await {
            Ok(reply) if reply.get_ref().status() == ReleaseStatus::Running => retry.reset(),
            Ok(reply) => return Ok(reply.into_inner()),
            Err(status) if status.code() == Code::NotFound => {
                let status = ReleaseStatus::Replaced.into();
                return Ok(ReleaseSummary { stack: stack.to_owned(), number, status, ..ReleaseSummary::default() });
            }
            Err(status) => retry.wait_to_retry(status).await?,
        }
    }
}

/// Returns what the rollback would change, with the managers' warnings.
pub async fn plan_rollback(client: &Connection, rollback: &RollbackStackRequest) -> Result<PlanResponse, Status> {
    let request = PlanRequest { change: Some(Change::RollbackStack(rollback.clone())), save: false };
    Ok(client.control.clone().plan(request).await?.into_inner())
}

/// Returns an image to which the rollback would return, and which neither a node nor a registry provides.
pub(crate) async fn lost_image(client: &Connection, rollback: &RollbackStackRequest) -> Result<Option<String>, Status> {
    let mut client = client.clone();
    let restored = plan_rollback(&client, rollback).await?.specs;
    let restored = restored.into_iter().map(ServiceSpec::try_from).collect::<Result<Vec<_>, _>>()?;

    let request = ListServicesRequest { stack: Some(rollback.stack.clone()), ..Default::default() };
    let current = client.control.services(request).await?;
    let current = Vec::from_iter(current.into_iter().map(|service| service.spec));

    for image in images_to_check(&rollback.stack, &restored, &current) {
        // The first call finds every platform on the managers. The second also asks the workers.
        let request = PinRequest { image: image.clone(), mode: PinMode::BestEffort.into(), ..PinRequest::default() };
        let platforms = client.images.pin(request).await?.into_inner().platforms;
        if platforms.is_empty() && !private_images(&mut client, vec![image.clone()]).await?.is_empty() {
            return Ok(Some(image));
        }
    }
    Ok(None)
}

/// Leaves out the images of migrations, which a rollback does not repeat, and those that may need a registry login.
fn images_to_check(stack: &str, restored: &[ServiceSpec], current: &[ServiceSpec]) -> BTreeSet<String> {
    let needs_no_login = |name: &str| !name.contains('/') || is_own_image(stack, name);
    let can_check = |image: Reference| image.digest().is_some() && needs_no_login(&image.familiar_name());
    let kept = BTreeSet::from_iter(current.iter().flat_map(ServiceSpec::images));

    let running = restored.iter().filter(|spec| !spec.mode.is_job() || spec.schedule.is_some());
    let regained = running.flat_map(ServiceSpec::images).filter(|image| !kept.contains(image));
    regained.filter(|image| image.parse::<Reference>().is_ok_and(can_check)).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_and_unchanged_images_never_prevent_a_rollback() {
        let specs = ["shop_web", "shop_kept", "ghcr.io/acme/web"].map(|name| {
            let mut spec = ServiceSpec::default();
            spec.container.image = format!("{name}@{}", oci::Digest::sha256(b""));
            spec
        });
        assert_eq!(images_to_check("shop", &specs, &specs[1..2]), BTreeSet::from([specs[0].container.image.clone()]));
    }
}
