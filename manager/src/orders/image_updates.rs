//! Looks up the tags that the services of a stack follow, backs up their data, and deploys the new images.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::image::{Credentials, PinMode, PinRequest};
use model::access::Scope;
use model::{Service, ServiceId};
use prost::Message;
use tonic::Status;

use super::client;
use crate::backups::claims::Claimant;
use crate::backups::nodes::reply;
use crate::backups::session::{Session, interrupted};
use crate::backups::{Runner, operations, requests, sources};
use crate::error::Error;
use crate::raft::store::{RequestMeta, id_source, now};
use crate::stacks::image_updates::{Found, Lookup, conclude, should_apply};
use crate::state::{ApplyError, State};

/// The name that releases and the audit log show for these changes.
const ACTOR: &str = "x-orca-update";

/// The pause after a result could not be recorded. The check is then still due.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Checks the `services` of `stack`, and records the results.
pub(super) async fn check(runner: Arc<Runner>, stack: String, services: Vec<ServiceId>) {
    let state = runner.store.snapshot();
    let mut lookups = Vec::new();
    for service in services.iter().filter_map(|id| state.services.get(id)) {
        let found = look_up(&runner, &state, service).await;
        let needs_backup =
            service.keeps_data() && found.as_ref().is_ok_and(|it| should_apply(&state, service, it) == Ok(true));
        let backup_error = if needs_backup { back_up(&runner, service).await.err() } else { None };
        lookups.push(Lookup { service: service.id, image: service.spec.container.image.clone(), found, backup_error });
    }

    let mut recorded = record(&runner, &stack, &lookups).await;
    if let Err(Error::Rejected(refusal)) = &recorded
        && !matches!(refusal, ApplyError::Stale { .. })
    {
        for lookup in &mut lookups {
            lookup.found = Err(format!("the release was refused: {refusal}"));
        }
        recorded = record(&runner, &stack, &lookups).await;
    }
    if let Err(error) = recorded {
        tracing::warn!(stack, %error, "failed to record the check of a stack's images");
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn record(runner: &Runner, stack: &str, lookups: &[Lookup]) -> Result<(), Error> {
    let commands = conclude(&runner.store.snapshot(), stack, lookups, now(), id_source()?);
    let has_release = commands.iter().any(|command| matches!(command, crate::state::Command::ApplyStack(_)));
    let meta = RequestMeta { actor: if has_release { ACTOR.into() } else { String::new() }, request_id: 0 };
    runner.store.propose_for(&meta, commands).await.map(drop)
}

/// Resolves the tag as a deployment does, with the stored credentials and the rights of the spec's author.
async fn look_up(runner: &Runner, state: &State, service: &Service) -> Result<Found, String> {
    let spec = &service.spec;
    let tag = spec.image_tag();
    let own = runner.store.node();
    let stacks = service.confined_to().map(|stack| BTreeSet::from([stack.to_owned()]));

    let name = tag.parse::<oci::Reference>().map_err(|error| error.to_string())?;
    let tenant = stacks.as_ref().map(|stacks| crate::users::deployer::tenant(state, stacks, own));
    if tenant.is_some_and(|tenant| tenant.images.is_foreign(&name.familiar_name())) {
        return Err(format!("{tag} belongs to another stack"));
    }

    let stored = state.credentials_for_update(&spec.name, tag, None);
    let request = PinRequest {
        image: tag.to_owned(),
        credentials: stored.and_then(|data| Credentials::decode(data.reveal()).ok()),
        mode: PinMode::Always.into(),
        deployed_image: spec.container.image.clone(),
        deployed_platforms: spec.placement.platforms.clone(),
        services: Vec::new(),
    };
    let pinned = reply(client(runner, own, stacks.map(Scope)).pin_image(request)).await;
    let pinned = pinned.map_err(|status| status.message().to_owned())?.into_inner();
    Ok(Found { image: pinned.image, platforms: pinned.platforms })
}

/// Makes the configured backups of the volumes of `service`. The error is public, so it quotes no hook's output.
async fn back_up(runner: &Arc<Runner>, service: &Service) -> Result<(), String> {
    let mut sets = sources::sets(&runner.store.snapshot());
    sets.retain(|set| set.iter().flat_map(|source| &source.bound).any(|user| user.service == service.spec.name));
    if sets.is_empty() {
        return Err("its data has no backup: set x-orca-backup on a named volume".into());
    }

    for set in sets {
        back_up_set(runner, set).await.map_err(|_| "its backup has failed: see `orca backup ls`")?;
    }
    Ok(())
}

async fn back_up_set(runner: &Arc<Runner>, set: Vec<sources::Source>) -> Result<(), Status> {
    let session = Session::new(runner.clone(), ACTOR.into())?;
    loop {
        let (items, changes) = requests::manual_items(&session.state(), set.clone())?;
        let claim = runner.claims.claim(Claimant::Admin, items.iter().map(|item| item.repository).collect())?;
        if session.commit(changes).await? {
            let task = session.spawn(claim, operations::back_up(session.clone(), items));
            return task.await.map_err(|_| interrupted())?.map(drop);
        }
    }
}
