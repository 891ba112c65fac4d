//! Starts, stops, signals and pauses containers.

use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use client::containers::lifecycle::{self, StopOptions};
use client::containers::{self, inspect};
use docker_types::convert::summary::is_up;

use crate::http::{ApiError, Engine, Name, Query, Result};

/// The longest body of a start request that cannot contain a setting, in bytes. Clients send `{}` and `null`.
const EMPTY_BODY_MAX: u64 = 7;

pub async fn start(mut engine: Engine, Name(name): Name, query: Query, body: Body) -> Result<StatusCode> {
    if body.size_hint().lower() > EMPTY_BODY_MAX {
        return Err(ApiError::bad_request(
            "starting container with non-empty request body was deprecated since API v1.22 and removed in v1.24",
        ));
    }

    if query.get("checkpoint").is_some() {
        return Err(ApiError::not_implemented("checkpoints are not supported: start the container without one"));
    }

    let container = inspect(&mut engine, &name).await?;
    if lifecycle::resume_schedule(&mut engine, &container).await? {
        return Ok(StatusCode::NOT_MODIFIED);
    }
    Ok(changed(lifecycle::start(&mut engine, &container).await.map_err(start_error)?))
}

/// Gives a failed start Docker's status: 400 if the command cannot be run, and 500 otherwise.
fn start_error(error: client::Error) -> ApiError {
    let client::Error::Request(status) = error else { return error.into() };
    match status.metadata().get(api::client::EXIT_CODE_KEY).map(|code| code.as_bytes()) {
        Some(b"126" | b"127") => ApiError::bad_request(status.message()),
        Some(_) => ApiError::internal(status.message()),
        None => status.into(),
    }
}

fn changed(has_changed: bool) -> StatusCode {
    if has_changed { StatusCode::NO_CONTENT } else { StatusCode::NOT_MODIFIED }
}

fn stop_options(query: &Query) -> Result<StopOptions> {
    Ok(StopOptions { timeout: query.number("t")?, signal: query.get("signal").map(str::to_owned) })
}

pub async fn stop(mut engine: Engine, Name(name): Name, query: Query) -> Result<StatusCode> {
    let options = stop_options(&query)?;
    let container = inspect(&mut engine, &name).await?;
    // Also stop a container that is not running, because it may be about to start.
    lifecycle::stop(&mut engine, &container, &options).await?;
    Ok(changed(is_up(&container)))
}

pub async fn restart(mut engine: Engine, Name(name): Name, query: Query) -> Result<StatusCode> {
    let options = stop_options(&query)?;
    let container = inspect(&mut engine, &name).await?;
    if !lifecycle::resume_schedule(&mut engine, &container).await? {
        lifecycle::restart(&mut engine, &container, &options).await.map_err(start_error)?;
    }
    Ok(StatusCode::NO_CONTENT)
}

pub async fn kill(engine: Engine, Name(name): Name, query: Query) -> Result<StatusCode> {
    let signal = query.get("signal").unwrap_or_default().into();
    match containers::kill(&engine, name.clone(), signal).await.map_err(ApiError::from) {
        Ok(()) => Ok(StatusCode::NO_CONTENT),
        Err(error) => Err(ApiError::new(error.status, format!("cannot kill container: {name}: {error}"))),
    }
}

pub async fn pause(engine: Engine, Name(container): Name) -> Result<StatusCode> {
    containers::pause(&engine, container).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn unpause(engine: Engine, Name(container): Name) -> Result<StatusCode> {
    containers::unpause(&engine, container).await?;
    Ok(StatusCode::NO_CONTENT)
}
