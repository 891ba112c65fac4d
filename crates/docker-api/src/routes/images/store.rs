//! Inspects, tags and removes the images of this node.

use api::image::HistoryRequest;
use api::node::InspectImageRequest;
use axum::http::StatusCode;
use docker_types::convert;
use docker_types::types::{HistoryResponseItem, ImageDeleteResponseItem, ImageInspect, ImagePruneResponse};
use serde_json::{Value, json};

use super::reference;
use crate::http::{ApiError, ApiVersion, Engine, Json, Name, Query, Result};
use crate::routes::prune_filters;

pub async fn inspect(
    mut engine: Engine,
    version: ApiVersion,
    Name(name): Name,
    query: Query,
) -> Result<Json<ImageInspect>> {
    let image = engine.node.inspect_image(InspectImageRequest { image: name.clone() }).await?.into_inner();
    if let Some(platform) = reference::platform(&query)? {
        if query.flag("manifests") {
            return Err(ApiError::bad_request("conflicting options: set either manifests or platform"));
        }
        reference::check_platform(&name, &image, &platform)?;
    }

    let object = convert::image_inspect(&image);
    Ok(Json(ImageInspect {
        config: with_zero_values(&object.config),
        virtual_size: (version < ApiVersion(44)).then_some(object.size),
        container: (version < ApiVersion(45)).then(String::new),
        container_config: (version < ApiVersion(45)).then(|| with_zero_values(&Value::Null)),
        ..object
    }))
}

/// Adds the keys that an image config may omit but that Docker always returns. Clients index them without a check.
fn with_zero_values(config: &Value) -> Value {
    let mut all = json!({
        "Hostname": "", "Domainname": "", "User": "", "AttachStdin": false, "AttachStdout": false,
        "AttachStderr": false, "Tty": false, "OpenStdin": false, "StdinOnce": false, "Env": null, "Cmd": null,
        "Image": "", "Volumes": null, "WorkingDir": "", "Entrypoint": null, "OnBuild": null, "Labels": null,
    });
    for (key, value) in config.as_object().into_iter().flatten() {
        all[key] = value.clone();
    }
    all
}

pub async fn history(mut engine: Engine, Name(image): Name, query: Query) -> Result<Json<Vec<HistoryResponseItem>>> {
    let request = HistoryRequest { image, platform: reference::platform(&query)? };
    let steps = engine.images.history(request).await?.into_inner().steps;
    Ok(Json(steps.into_iter().map(convert::history_item).collect()))
}

pub async fn tag(engine: Engine, Name(source): Name, query: Query) -> Result<StatusCode> {
    let target = reference::with_tag(query.get("repo").unwrap_or_default(), &query)?;
    client::images::tag(&engine, source, target.to_string()).await?;
    Ok(StatusCode::CREATED)
}

/// Ignores `noprune`, because images have no parents.
pub async fn remove(engine: Engine, Name(image): Name, query: Query) -> Result<Json<Vec<ImageDeleteResponseItem>>> {
    let platforms = reference::platforms(&query)?;
    let reply = client::images::remove(&engine, &image, query.flag("force"), &platforms).await?;
    Ok(Json(removals(reply.untagged, reply.deleted)))
}

pub async fn prune(engine: Engine, query: Query) -> Result<Json<ImagePruneResponse>> {
    let filters = prune_filters::parse(&query, &["dangling", "label", "label!", "until"])?;
    let reply = client::images::prune(&engine, false, prune_filters::resolve(&filters)?).await?;
    Ok(Json(ImagePruneResponse {
        images_deleted: removals(reply.untagged, reply.deleted),
        space_reclaimed: reply.reclaimed,
    }))
}

fn removals(untagged: Vec<String>, deleted: Vec<String>) -> Vec<ImageDeleteResponseItem> {
    let untagged = untagged.into_iter().map(ImageDeleteResponseItem::Untagged);
    untagged.chain(deleted.into_iter().map(ImageDeleteResponseItem::Deleted)).collect()
}
