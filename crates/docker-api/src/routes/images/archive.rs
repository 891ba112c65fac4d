//! Saves, loads and imports images as tar archives.

use api::image::SaveRequest;
use api::node::{
    ImportHeader, ImportImageRequest, LoadHeader, LoadImageRequest, import_image_request, load_image_request,
};
use axum::body::Body;
use axum::response::Response;
use docker_types::types::JsonMessage;
use futures::{Stream, StreamExt, TryStreamExt, stream};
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
    let request = SaveRequest { images, platform: reference::platform(query)? };
    let mut rest = engine.images.save(request).await?.into_inner();
    // A missing image is reported in place of the first chunk.
    let first = rest.message().await?;
    let chunks = stream::iter(first.map(Ok)).chain(rest);
    Ok(streaming("application/x-tar", chunks.map_ok(|part| part.chunk.into()).map_err(ApiError::from)))
}

pub async fn load(mut engine: Engine, query: Query, body: Body) -> Result<Response> {
    use load_image_request::Part;
    let header = Part::Header(LoadHeader { platform: reference::platform(&query)? });
    let requests = requests(header, body, Part::Chunk, |part| LoadImageRequest { part });
    let loaded = |name: &String| {
        let kind = if name.starts_with("sha256:") { "image ID" } else { "image" };
        JsonMessage::stream(format!("Loaded {kind}: {name}\n"))
    };
    let messages = match engine.node.load_image(requests).await {
        Ok(reply) => reply.get_ref().loaded.iter().map(loaded).collect(),
        // As in Docker, an invalid archive is reported in the stream.
        Err(status) if matches!(status.code(), Code::InvalidArgument | Code::Internal) => {
            vec![JsonMessage::error(status.message())]
        }
        Err(status) => return Err(status.into()),
    };
    Ok(progress_lines(stream::iter(messages)))
}

/// Imports a root filesystem from the URL `source`, or from the body if `source` is `-`.
pub async fn import(mut engine: Engine, source: &str, query: &Query, body: Body) -> Result<Response> {
    use import_image_request::Part;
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

    let requests = requests(Part::Header(header), body, Part::Chunk, |part| ImportImageRequest { part });
    let id = engine.node.import_image(requests).await?.into_inner().id;
    Ok(progress_lines(stream::iter([JsonMessage::status(id)])))
}

/// Returns the messages of an upload. A truncated body becomes a message without a part, which fails the RPC.
fn requests<P: Send + 'static, R: 'static>(
    header: P,
    body: Body,
    chunk: fn(Vec<u8>) -> P,
    request: fn(Option<P>) -> R,
) -> impl Stream<Item = R> + Send + 'static {
    let chunks = body.into_data_stream().map(move |bytes| bytes.ok().map(|bytes| chunk(bytes.into())));
    stream::iter([Some(header)]).chain(chunks).map(request)
}
