//! Reads and writes the files of containers, and creates images from them.

use api::files::copy_from_response::Part as Download;
use api::files::{
    Change, CommitRequest, CopyFromRequest, CopyToHeader, ExportRequest, ListChangesRequest, PathStat, StatPathRequest,
};
use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use docker_types::container::{ContainerCreate, commit_config};
use docker_types::convert;
use docker_types::types::{ContainerCommitResponse, FilesystemChange};
use futures::{StreamExt, stream};
use tonic::{Code, Status};

use super::uninterrupted;
use crate::http::{ApiError, Engine, Json, Name, Query, Result, streaming};
use crate::routes::images::reference::with_tag;

const TAR: &str = "application/x-tar";

/// Streams the JSON array, because the container determines its length.
pub async fn changes(engine: Engine, Name(name): Name) -> Result<Response> {
    let (mut engine, container) = engine.locate(&name).await?;
    let mut batches = engine.files.list_changes(ListChangesRequest { container: container.id }).await?.into_inner();
    let Some(first) = batches.message().await? else { return Ok(Json(()).into_response()) };
    let rest = batches.map(|batch| array_elements(b',', batch?.changes));
    let chunks = stream::iter([array_elements(b'[', first.changes)]).chain(rest);
    Ok(streaming("application/json", chunks.chain(stream::iter([Ok(Bytes::from_static(b"]\n"))]))))
}

/// Writes `separator` before the first change, and a comma before each other one.
fn array_elements(mut separator: u8, changes: Vec<Change>) -> Result<Bytes> {
    let mut json = Vec::new();
    for Change { kind, path } in changes {
        json.push(std::mem::replace(&mut separator, b','));
        let change = FilesystemChange { path: String::from_utf8_lossy(&path).into_owned(), kind };
        serde_json::to_writer(&mut json, &change).map_err(ApiError::internal)?;
    }
    Ok(json.into())
}

pub async fn export(engine: Engine, Name(name): Name) -> Result<Response> {
    let (mut engine, container) = engine.locate(&name).await?;
    let chunks = engine.files.export(ExportRequest { container: container.id }).await?.into_inner();
    Ok(streaming("application/octet-stream", chunks.map(|chunk| Ok(Bytes::from(chunk?.data)))))
}

fn required_path(query: &Query) -> Result<&str> {
    query.get("path").ok_or_else(|| ApiError::bad_request("bad parameter: path cannot be empty"))
}

fn path_error(status: Status, container: &str, path: &str) -> ApiError {
    match status.code() {
        Code::NotFound => ApiError::not_found(format!("Could not find the file {path} in container {container}")),
        _ => status.into(),
    }
}

fn with_stat(stat: &PathStat, body: impl IntoResponse) -> Result<Response> {
    let json = serde_json::to_vec(&convert::path_stat(stat)).map_err(ApiError::internal)?;
    Ok(([("x-docker-container-path-stat", BASE64_STANDARD.encode(json))], body).into_response())
}

pub async fn stat(engine: Engine, Name(name): Name, query: Query) -> Result<Response> {
    let path = required_path(&query)?;
    let (mut engine, container) = engine.locate(&name).await?;
    let stat = engine.files.stat_path(StatPathRequest { container: container.id, path: path.into() }).await;
    with_stat(stat.map_err(|status| path_error(status, &name, path))?.get_ref(), ())
}

pub async fn download(engine: Engine, Name(name): Name, query: Query) -> Result<Response> {
    let path = required_path(&query)?;
    let (mut engine, container) = engine.locate(&name).await?;
    let parts = engine.files.copy_from(CopyFromRequest { container: container.id, path: path.into() }).await;
    let mut parts = parts.map_err(|status| path_error(status, &name, path))?.into_inner();
    let Some(Download::Stat(stat)) = parts.message().await?.and_then(|message| message.part) else {
        return Err(ApiError::internal("the node sent an archive without its metadata"));
    };
    let chunks = parts.map(|message| match message?.part {
        Some(Download::Chunk(chunk)) => Ok(Bytes::from(chunk)),
        _ => Err(ApiError::internal("the node sent metadata inside an archive")),
    });
    with_stat(&stat, streaming(TAR, chunks))
}

pub async fn extract(engine: Engine, Name(name): Name, query: Query, body: Body) -> Result<()> {
    let path = required_path(&query)?;
    let (engine, container) = engine.locate(&name).await?;
    let header = CopyToHeader {
        container: container.id,
        path: path.into(),
        keep_owners: true,
        chown_to_user: query.flag("copyUIDGID"),
        replace: !query.flag("noOverwriteDirNonDir"),
        ..CopyToHeader::default()
    };

    let upload = client::upload::copy_to(&engine, header, body.into_data_stream()).await;
    upload.reply.map(drop).map_err(|status| path_error(status, &name, path))
}

pub async fn commit(
    engine: Engine,
    query: Query,
    Json(config): Json<Option<ContainerCreate>>,
) -> Result<(StatusCode, Json<ContainerCommitResponse>)> {
    let text = |key| query.get(key).map(str::to_owned);
    let request = CommitRequest {
        container: text("container").ok_or_else(|| ApiError::bad_request("no container specified: set container"))?,
        reference: query.get("repo").map(|repo| with_tag(repo, &query)).transpose()?.map(|name| name.to_string()),
        author: text("author"),
        message: text("comment"),
        changes: query.all("changes").flat_map(instructions).collect(),
        pause: query.get("pause").is_none() || query.flag("pause"),
        config_json: config.map(commit_config),
    };

    let id = uninterrupted(async move { Ok(client::images::commit(&engine, request).await?) }).await?;
    Ok((StatusCode::CREATED, Json(ContainerCommitResponse { id })))
}

/// Splits Dockerfile text into its instructions.
fn instructions(text: &str) -> Vec<String> {
    let joined = text.replace("\\\n", "");
    joined.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
}
