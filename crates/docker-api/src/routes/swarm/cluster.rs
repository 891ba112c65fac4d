//! The swarm's settings, join tokens and unlock key.

use api::control::{RotateCaRequest, UnlockKeyChange, UpdateClusterRequest};
use api::types::NodeRole;
use client::swarm::{self, change_key, join_token};
use docker_types::convert;
use docker_types::parse::swarm::{cluster_spec, external_ca};
use docker_types::types::{JoinTokens, Swarm, SwarmSpec, SwarmUnlockKey};

use super::state::{self, Members, rejected};
use crate::http::{Engine, Json, Query, Result};

pub async fn inspect(mut engine: Engine) -> Result<Json<Swarm>> {
    let Members { cluster, autolock, .. } = state::members_named(&mut engine, Vec::new()).await?;
    let mut join_tokens = JoinTokens::default();
    // For other roles these requests would be denied, and each denial would be audited.
    if engine.caller().role == model::access::Role::Admin {
        join_tokens.worker = join_token(&mut engine, NodeRole::Worker, false).await?;
        join_tokens.manager = join_token(&mut engine, NodeRole::Manager, false).await?;
    }
    Ok(Json(Swarm { cluster: convert::cluster_info(&cluster, autolock), join_tokens }))
}

pub async fn update(mut engine: Engine, query: Query, Json(given): Json<SwarmSpec>) -> Result<()> {
    let cluster = state::members_named(&mut engine, Vec::new()).await?.cluster;
    if state::expected_version(&query, "swarm")? != cluster.meta.version {
        return Err(state::out_of_sequence());
    }

    let spec = cluster_spec(&given, &cluster.spec)?;
    let external = external_ca(&given.ca_config)?;
    if spec != cluster.spec {
        let request = UpdateClusterRequest { spec: Some(spec.clone().into()), ..UpdateClusterRequest::default() };
        swarm::update(&mut engine, request).await.map_err(rejected)?;
    }

    let current = external_ca(&convert::cluster_info(&cluster, false).spec.ca_config)?;
    let is_forced = spec.recorded.force_rotate != cluster.spec.recorded.force_rotate;
    let new_external = external.filter(|wanted| Some(wanted) != current.as_ref());
    if let Some(request) = new_external.or_else(|| is_forced.then(RotateCaRequest::default)) {
        swarm::rotate_ca(&mut engine, request).await.map_err(rejected)?;
    }

    for (flag, role) in [("rotateWorkerToken", NodeRole::Worker), ("rotateManagerToken", NodeRole::Manager)] {
        if query.flag(flag) {
            join_token(&mut engine, role, true).await?;
        }
    }

    let autolock = given.encryption_config.auto_lock_managers;
    change_key(&mut engine, if autolock { UnlockKeyChange::On } else { UnlockKeyChange::Off }).await?;
    if autolock && query.flag("rotateManagerUnlockKey") {
        change_key(&mut engine, UnlockKeyChange::Rotate).await?;
    }
    Ok(())
}

pub async fn unlock_key(mut engine: Engine) -> Result<Json<SwarmUnlockKey>> {
    state::require_manager(&mut engine).await?;
    Ok(Json(SwarmUnlockKey { unlock_key: change_key(&mut engine, UnlockKeyChange::Keep).await? }))
}
