//! Saves, loads and imports images as tar archives.

use api::image::SaveRequest;
use api::node::{ImportHeader, LoadHeader};
use axum::body::Body;
use axum::response::Response;
use client::upload;
use docker_types::types::JsonMessage;
use futures::{StreamExt, TryStreamExt, stream};
use tonic::Code;

use super::reference;
use crate::http::{ApiError, Engine, Name, Query, Result, progress_lines, streaming};

pub async fn save_one(engine: Engine, Name(name): Name, query: Query) -> Result<Response> {
    save(engine, vec![name], &query).await
}

pub async fn save_many(engine: Engine, query: Query) -> Result<Response> {
    let names = query.all("names").map(str::to_owned).collect();
    save(engine, names, &query).await
}

async fn save(mut engine: Engine, images: Vec<String>, query: &Query) -> Result<Response> {
    let request = SaveRequest { images, platform: reference::single_platform(query)? };
    let mut rest = engine.images.save(request).await?.into_inner();
    // A missing image is reported in place of the first chunk.
    let first = rest.message().await?;
    let chunks = stream::iter(first.map(Ok)).chain(rest);
    Ok(streaming("application/x-tar", chunks.map_ok(|part| part.chunk.into()).map_err(ApiError::from)))
}

pub async fn load(engine: Engine, query: Query, body: Body) -> Result<Response> {
    let header = LoadHeader { platform: reference::single_platform(&query)? };
    let messages = match upload::load_images(&engine, header, body.into_data_stream()).await.reply {
        Ok(names) => names.iter().map(|name| JsonMessage::stream(upload::loaded_line(name))).collect(),
        // As in Docker, an invalid archive is reported in the stream.
        Err(status) if matches!(status.code(), Code::InvalidArgument | Code::Internal) => {
            vec![JsonMessage::error(status.message())]
        }
        Err(status) => return Err(status.into()),
    };
    Ok(progress_lines(stream::iter(messages)))
}

/// Imports a root filesystem from the URL `source`, or from the body if `source` is `-`.
pub async fn import(engine: Engine, source: &str, query: &Query, body: Body) -> Result<Response> {
    let name = query.get("repo").map(|name| reference::with_tag(name, query)).transpose()?;
    let changes =
        query.all("changes").flat_map(str::lines).filter(|line| !line.trim().is_empty()).map(str::to_owned).collect();
    let header = ImportHeader {
        reference: name.map(|name| name.to_string()),
        changes,
        message: query.get("message").map(str::to_owned),
        platform: reference::platform(query)?,
        url: match source {
            "-" => None,
            url if url.contains("://") => Some(url.into()),
            address => Some(format!("http://{address}")),
        },
    };

    let id = upload::import_image(&engine, header, body.into_data_stream()).await.reply?;
    Ok(progress_lines(stream::iter([JsonMessage::status(id)])))
}
