//! Waits for a container to exit or to be removed.

use api::node::{WaitCondition, WaitContainerRequest, WaitContainerResponse};
use axum::response::Response;
use docker_types::types::{ContainerWaitExitError, ContainerWaitResponse};
use futures::StreamExt;
use tonic::{Code, Status};

use crate::http::{ApiError, ApiVersion, Engine, Name, Query, Result, json_lines};

/// Sends the headers once the wait is registered, because clients start the container only after that.
pub async fn wait(mut engine: Engine, Name(name): Name, version: ApiVersion, query: Query) -> Result<Response> {
    let condition = match query.get("condition").filter(|_| version >= ApiVersion(30)) {
        None | Some("not-running") => WaitCondition::NotRunning,
        Some("next-exit") => WaitCondition::NextExit,
        Some("removed") => WaitCondition::Removed,
        Some(other) => return Err(ApiError::bad_request(format!("invalid condition: {other:?}"))),
    };

    let request = |container| WaitContainerRequest { container, condition: condition.into() };
    let subscription = match engine.node.subscribe_wait(request(name.clone())).await {
        Err(status) if status.code() == Code::NotFound => {
            let (mut engine, container) = engine.locate(&name).await?;
            engine.node.subscribe_wait(request(container.id)).await?
        }
        local => local?,
    };
    Ok(json_lines(subscription.into_inner().take(1).map(move |result| response(result, condition))))
}

fn response(result: Result<WaitContainerResponse, Status>, condition: WaitCondition) -> ContainerWaitResponse {
    let (status_code, error) = match result {
        // The start request reports its own failure. `docker run` would print it twice.
        Ok(waited) if condition == WaitCondition::NextExit => (waited.exit_code, None),
        Ok(waited) => (waited.exit_code, waited.error),
        Err(status) => (-1, Some(api::client::status_message(&status))),
    };
    ContainerWaitResponse { status_code, error: error.map(|message| ContainerWaitExitError { message }) }
}
