//! Streams a container's resource usage.

use std::future::ready;

use api::node::StatsRequest;
use axum::response::{IntoResponse, Response};
use docker_types::convert::container_stats;
use futures::StreamExt;

use crate::http::{ApiError, ApiVersion, Engine, Json, Name, Query, Result, json_lines};

pub async fn stats(engine: Engine, Name(name): Name, version: ApiVersion, query: Query) -> Result<Response> {
    let is_stream = query.flag_or("stream", true);
    let is_one_shot = query.flag("one-shot") && version >= ApiVersion(41);
    if is_stream && is_one_shot {
        return Err(ApiError::bad_request("cannot have stream=true and one-shot=true"));
    }

    let (mut engine, container) = engine.locate(&name).await?;
    let is_running = container.status.is_some_and(|status| status.pid.is_some());
    let request = StatsRequest { containers: vec![container.id], details: true, ..StatsRequest::default() };
    let mut previous = None;
    let samples = engine.node.stats(request).await?.into_inner().map(move |sample| -> Result<_> {
        let mut host = sample?;
        let usage = host.containers.pop().ok_or_else(|| ApiError::not_found(format!("No such container: {name}")))?;
        let mut stats = container_stats(usage, &host, previous.take());
        stats.os_type = (version >= ApiVersion::STATS_OS_TYPE).then(|| "linux".to_owned());
        previous = Some(stats.clone());
        Ok(stats)
    });
    if is_stream {
        return Ok(json_lines(samples.scan((), |_, sample| ready(sample.ok()))));
    }

    // Clients compute the CPU load from two samples.
    let sample = samples.skip(usize::from(is_running && !is_one_shot)).next().await;
    let sample = sample.ok_or_else(|| ApiError::unavailable("the container's node stopped sending statistics"))?;
    Ok(Json(sample?).into_response())
}
