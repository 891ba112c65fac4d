//! Calls the services that a BuildKit client offers on its session.
//!
//! - `directory`: reads the client's directories
//! - `output`: writes files and directories on the client
//! - `content`: reads and writes OCI layouts

mod content;
mod directory;
mod output;
mod stat;

use api::image::Credentials;
use axum::http::uri::PathAndQuery;
use docker_api::registry_auth::RegistryConfig;
use futures::stream::{self, BoxStream, StreamExt};
use oci::Reference;
use prost::Message;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};

pub use self::content::{ArchiveImage, ClientImage};
pub use self::directory::Directory;
use super::proto::session::{Chunk, Key, Login, PolicyResponse};
use super::transfer::{Chunks, chunks};
use crate::client::{Error, Fetcher, Keyring, Result};

/// The maximum size of a secret or of an SSH agent's response, in bytes. BuildKit limits secrets to the same size.
const SECRET_MAX: usize = 500 << 10;

/// An open session.
#[derive(Clone)]
pub struct Link {
    pub channel: Channel,
    /// Identifies the user and the directory across sessions. buildx names the directory and its own installation.
    pub shared_key: Option<String>,
}

/// The client of a build.
#[derive(Clone)]
pub struct Client {
    /// The client's session, if it has one.
    pub link: Option<Link>,
    pub fetcher: Fetcher,
    /// The credentials in `X-Registry-Config`, which take precedence over those of the session.
    pub logins: RegistryConfig,
}

impl Client {
    /// Calls a method. This may not return before the client has read all of `requests`, because Go sends the
    /// response headers with the first response.
    async fn call<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        method: &'static str,
        metadata: Vec<(&'static str, String)>,
        requests: BoxStream<'static, Q>,
    ) -> Result<Streaming<R>, Status> {
        let missing = || Status::unimplemented("this build needs a session: open one with POST /session");
        let mut grpc = tonic::client::Grpc::new(self.link.as_ref().ok_or_else(missing)?.channel.clone());
        let mut request = Request::new(Requests(requests));
        for (key, value) in metadata {
            let invalid = |_| Status::invalid_argument(format!("invalid {key} {value:?}"));
            request.metadata_mut().append(key, value.parse::<AsciiMetadataValue>().map_err(invalid)?);
        }
        grpc.ready().await.map_err(|_| Status::unavailable("the client has closed its session"))?;
        let codec = tonic_prost::ProstCodec::<Q, R>::default();
        Ok(grpc.streaming(request, PathAndQuery::from_static(method), codec).await?.into_inner())
    }

    /// Calls a unary method and blocks. Returns `None` if the client lacks the service or the key.
    fn look_up<R: Message + Default + 'static>(&self, method: &'static str, key: &str) -> Result<Option<R>> {
        let request = stream::iter([Key { key: key.to_owned() }]).boxed();
        let response = self.fetcher.run(async {
            let mut responses = self.call::<Key, R>(method, Vec::new(), request).await?;
            let response = responses.message().await?;
            responses.message().await?;
            Ok(response)
        });
        match response {
            Err(Error::Request(status)) if matches!(status.code(), Code::NotFound | Code::Unimplemented) => Ok(None),
            response => response,
        }
    }

    /// Returns whether the client's policy verifier has no policy. buildx offers a verifier with every remote context,
    /// and it allows a request without a source only if there is nothing to evaluate.
    pub async fn has_empty_policy(&self) -> bool {
        let method = "/moby.buildkit.v1.sourcepolicy.policysession.PolicyVerifier/CheckPolicy";
        let call = self.call::<(), PolicyResponse>(method, Vec::new(), stream::iter([()]).boxed());
        let Ok(mut responses) = call.await else { return false };
        let response = responses.message().await.ok().flatten();
        response.and_then(|response| response.decision).is_some_and(|decision| decision.action == 0)
    }

    /// Reads the upload `id`, which is a context on the client's standard input.
    pub async fn pull_upload(&self, id: &str) -> Result<Chunks> {
        let metadata = vec![("urlpath", format!("/{id}")), ("urlhost", "buildkit-session".to_owned())];
        let upload = self.call::<Chunk, Chunk>("/moby.upload.v1.Upload/Pull", metadata, stream::empty().boxed());
        Ok(chunks(upload.await?, |chunk| chunk.data))
    }
}

/// Hides the lifetime of a boxed stream, with which rustc cannot prove that a call is `Send` (rust-lang/rust#102211).
struct Requests<Q>(BoxStream<'static, Q>);

impl<Q> futures::Stream for Requests<Q> {
    type Item = Q;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Q>> {
        self.0.poll_next_unpin(context)
    }
}

impl Keyring for Client {
    fn credentials(&self, image: &Reference) -> Result<Option<Credentials>> {
        if let Some(given) = self.logins.for_image(&image.to_string()) {
            return Ok(Some(given));
        }
        let host = if image.domain() == "docker.io" { "registry-1.docker.io" } else { image.domain() };
        let login = self.look_up::<Login>("/moby.filesync.v1.Auth/Credentials", host)?;
        Ok(login.filter(|login| !login.secret.is_empty()).map(|Login { username, secret }| match username.is_empty() {
            true => Credentials { identity_token: Some(secret), ..Credentials::default() },
            false => Credentials { username, password: secret, ..Credentials::default() },
        }))
    }

    fn call_agent(&self, id: &str, message: &[u8]) -> Result<Vec<u8>> {
        let data = [&(message.len() as u32).to_be_bytes(), message].concat();
        // The client disconnects from its agent when the requests end, so keep them open until the response is here.
        let (requests, receiver) = futures::channel::mpsc::unbounded();
        let _ = requests.unbounded_send(Chunk { data });
        self.fetcher.run(async {
            let method = "/moby.sshforward.v1.SSH/ForwardAgent";
            let metadata = vec![("buildkit.ssh.id", id.to_owned())];
            let mut responses = self.call::<Chunk, Chunk>(method, metadata, receiver.boxed()).await?;
            let mut received: Vec<u8> = Vec::new();
            while let Some(chunk) = responses.message().await?.filter(|_| received.len() <= SECRET_MAX) {
                received.extend(chunk.data);
                if let Some((length, rest)) = received.split_first_chunk::<4>()
                    && let Some(response) = rest.get(..u32::from_be_bytes(*length) as usize)
                {
                    return Ok(response.to_vec());
                }
            }
            Err(Error::Input(format!("the response of SSH agent {id:?} is truncated or too long")))
        })
    }

    fn has_agent(&self, id: &str) -> Result<bool> {
        match self.look_up::<()>("/moby.sshforward.v1.SSH/CheckAgent", id) {
            // Clients report a missing agent without a specific code.
            Err(Error::Request(status)) if status.code() == Code::Unknown => Ok(false),
            found => Ok(found?.is_some()),
        }
    }

    fn secret(&self, id: &str) -> Result<Option<Vec<u8>>> {
        match self.look_up::<Chunk>("/moby.buildkit.secrets.v1.Secrets/GetSecret", id)? {
            Some(secret) if secret.data.len() > SECRET_MAX => {
                Err(Error::Input(format!("secret {id} is larger than {SECRET_MAX} bytes")))
            }
            secret => Ok(secret.map(|secret| secret.data)),
        }
    }
}
