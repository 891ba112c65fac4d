//! BuildKit's `LLBBridge` service, through which buildx runs the Dockerfile frontend.
//!
//! BuildKit's `Solve` only plans a build. This one builds and exports, so `Evaluate` has nothing left to do.

use std::sync::Arc;

use api::image::{BuildFinding, BuildStart};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use oci::Digest;
use prost::Message;
use serde_json::json;
use tonic::{Request, Response, Status};

use super::export::Outputs;
use super::job::{Job, Run};
use super::llb::{self, Input};
use super::proto::gateway::llb_bridge_server::LlbBridge;
use super::proto::gateway::{
    self, Capabilities, Capability, FileContent, FileRequest, FileStat, Outcome, Reference, ReturnRequest,
    SolveResponse, StatResponse,
};
use super::proto::{Attrs, Definition, Empty, SolveRequest};
use super::state::{Frontend, Solve};
use super::transfer::blocking;
use super::{inputs, options};
use crate::client::{BuildContext, Error, Fetcher, Remote, Result};
use crate::dockerfile::SIZE_LIMIT;
use crate::solve::FailureParts;

const GATEWAY_CAPABILITIES: &str = "solve.base return returnmap proto.refarray reference.output frontend.inputs \
    frontend.caps importcaches readfile statfile gateway.solve.evaluate gateway.evaluate";

/// The features that buildx checks for, and those that the graphs in [`llb`] use.
const LLB_CAPABILITIES: &str = "exporter.multiple gc.freespacefilter constraints platform meta.description file.base \
    source.http source.git source.git.fullurl source.git.keepgitdir source.git.subdir source.git.httpauth \
    source.git.knownsshhosts source.git.mountsshsock exporter.image.attestations";

#[tonic::async_trait]
impl LlbBridge for Frontend {
    async fn ping(&self, _: Request<Empty>) -> Result<Response<Capabilities>, Status> {
        let enable =
            |ids: &str| ids.split(' ').map(|id| Capability { id: id.into(), enabled: true }).collect::<Vec<_>>();
        Ok(Response::new(Capabilities { gateway: enable(GATEWAY_CAPABILITIES), llb: enable(LLB_CAPABILITIES) }))
    }

    async fn solve(&self, request: Request<gateway::SolveRequest>) -> Result<Response<SolveResponse>, Status> {
        let (solve, mut request) = find_solve(self, request).await?;
        let outcome = async {
            match request.definition.take().filter(|_| request.frontend.is_empty()) {
                Some(definition) => solve_source(self, solve.clone(), definition).await,
                None => solve_dockerfile(self, &solve, request).await,
            }
        };
        tokio::select! {
            outcome = outcome => Ok(Response::new(SolveResponse { outcome: Some(outcome?) })),
            () = solve.finish.closed() => Err(Status::cancelled("the build was cancelled")),
        }
    }

    async fn evaluate(&self, _: Request<Empty>) -> Result<Response<Empty>, Status> {
        Ok(Response::new(Empty {}))
    }

    async fn stat_file(&self, request: Request<FileRequest>) -> Result<Response<StatResponse>, Status> {
        let (solve, request) = find_solve(self, request).await?;
        let path = request.path.clone();
        let size = blocking(move || read_source_file(&solve, &request)).await?.len() as u64;
        Ok(Response::new(StatResponse { stat: Some(FileStat { path, mode: 0o644, size }) }))
    }

    async fn read_file(&self, request: Request<FileRequest>) -> Result<Response<FileContent>, Status> {
        let (solve, request) = find_solve(self, request).await?;
        Ok(Response::new(FileContent { data: blocking(move || read_source_file(&solve, &request)).await? }))
    }

    async fn r#return(&self, request: Request<ReturnRequest>) -> Result<Response<Empty>, Status> {
        let (solve, request) = find_solve(self, request).await?;
        let result =
            request.failure.map_or(Ok(()), |failure| Err(Status::new(failure.code.max(1).into(), failure.message)));
        solve.finish.try_send(result).map_err(|_| Status::failed_precondition("the build has already ended"))?;
        Ok(Response::new(Empty {}))
    }
}

/// Returns the `Control.Solve` call that a request belongs to.
async fn find_solve<T>(frontend: &Frontend, request: Request<T>) -> Result<(Arc<Solve>, T), Status> {
    let (metadata, _, message) = request.into_parts();
    let id = metadata.get("buildkit-controlapi-buildid").and_then(|id| id.to_str().ok());
    let id = id.ok_or_else(|| Status::invalid_argument("the request has no build ID"))?;
    Ok((frontend.state.solves.wait(frontend.engine.caller(), id).await?, message))
}

async fn solve_dockerfile(frontend: &Frontend, solve: &Solve, request: gateway::SolveRequest) -> Result<Outcome> {
    if solve.built.get().is_some() {
        return Err(options::unsupported("a second Dockerfile in one build", "start another build"));
    }

    let request = SolveRequest {
        frontend: request.frontend,
        attrs: request.attrs,
        inputs: request.inputs,
        ..solve.request.clone()
    };

    let (job, metadata) = build(frontend, solve, &request).await?;
    let reference = Some(Reference { definition: Some(llb::build_result(&request.id)), id: request.id });
    let _ = solve.built.set((job, metadata.clone()));
    Ok(Outcome { reference, metadata })
}

/// Builds or checks a Dockerfile. Returns the job and the metadata of its result.
pub async fn build(frontend: &Frontend, solve: &Solve, request: &SolveRequest) -> Result<(Job, Attrs), Status> {
    let built = Box::pin(async {
        let start = options::settings(request)?;
        let outputs = Outputs::parse(request)?;
        reject_policy(frontend, request, &solve.fetcher).await?;
        let client = frontend.client(&request.session, &solve.fetcher).await?;
        let _permit = frontend.wait_for_turn().await;
        let load = Box::pin(inputs::load(frontend, request, client, start, None));
        let job = solve.progress.step("[internal] load build definition", load).await?;
        let metadata = match job.start.check {
            true => lint_result(&job.start, &job.run(Run::default(), &solve.progress, None).await?.done.findings),
            false => outputs.write(&job, &solve.progress).await?,
        };
        Ok::<_, Error>((job, metadata))
    });

    // buildx prints the failed step's output itself, and the name of every code except `Unknown`.
    built.await.map_err(|error| {
        let status = Status::from(error);
        let FailureParts { excerpt, reason, .. } = FailureParts::from(&status);
        Status::unknown(format!("{reason}\n{excerpt}").trim_end())
    })
}

/// Fails if the client restricts the sources of the build, because Orca would not enforce that.
async fn reject_policy(frontend: &Frontend, request: &SolveRequest, fetcher: &Fetcher) -> Result<()> {
    let is_unrestricted = match request.source_policy_session.as_str() {
        "" => true,
        session => frontend.client(session, fetcher).await?.has_empty_policy().await,
    };
    if is_unrestricted && request.source_policy.is_empty() && !request.proxy_network {
        return Ok(());
    }
    Err(options::unsupported("a source policy", "remove it, or use a builder from `docker buildx create`"))
}

/// Returns the result of `--check`. Source: `frontend/subrequests/lint` in BuildKit.
fn lint_result(start: &BuildStart, findings: &[BuildFinding]) -> Attrs {
    let warning = |found: &BuildFinding| {
        let range = json!({"start": {"line": found.first_line}, "end": {"line": found.last_line}});
        json!({"ruleName": found.rule, "url": found.url, "detail": found.message, "location": {"ranges": [range]}})
    };
    let source = json!({"filename": start.name, "language": "Dockerfile", "data": STANDARD.encode(&start.dockerfile)});
    let result = json!({"warnings": findings.iter().map(warning).collect::<Vec<_>>(), "sources": [source]});
    Attrs::from([
        ("result.json".into(), result.to_string()),
        ("result.statuscode".into(), u8::from(!findings.is_empty()).to_string()),
        ("version".into(), "1.0.0".into()),
    ])
}

/// Fetches a remote source, in which buildx then looks for a Dockerfile, a bake file or a policy.
async fn solve_source(frontend: &Frontend, solve: Arc<Solve>, definition: Definition) -> Result<Outcome> {
    let input = llb::parse(&definition)?;
    let id = Digest::sha256(&definition.encode_to_vec()).hex();
    let reference = Some(Reference { id: id.clone(), definition: Some(definition) });
    let client = frontend.client(&solve.request.session, &solve.fetcher).await?;
    let _permit = frontend.wait_for_turn().await;
    blocking(move || {
        let files = fetch(input, &client.fetcher)?;
        *solve.source.lock() = Some((id, files));
        Ok(Outcome { reference, metadata: Attrs::new() })
    })
    .await
}

fn fetch(input: Input, fetcher: &Fetcher) -> Result<BuildContext> {
    match input {
        Input::Build(_) => Err(llb::not_supported()),
        Input::Tree(url) => Remote::require(&url, fetcher)?.fetch_tree(fetcher),
        Input::File { url, name } => {
            let mut download = Remote::File(url::Url::parse(&url).map_err(Error::input)?).fetch(false, fetcher)?;
            if let BuildContext::Archive { files, .. } = &mut download
                && let [file] = files.as_mut_slice()
            {
                file.entry.path = name.into_bytes();
            }
            Ok(download)
        }
    }
}

fn read_source_file(solve: &Solve, FileRequest { reference, path, range }: &FileRequest) -> Result<Vec<u8>> {
    let source = solve.source.lock();
    let (_, files) = source.as_ref().filter(|(id, _)| id == reference).ok_or_else(llb::not_supported)?;
    let missing = || Status::not_found(format!("open {path}: no such file or directory"));
    let data = files.read_archive_file(path)?.ok_or_else(missing)?;
    let (offset, length) =
        range.as_ref().map_or((0, usize::MAX), |range| (range.offset as usize, range.length as usize));
    if data.len().min(offset.saturating_add(length)) > SIZE_LIMIT {
        return Err(Error::Input(format!("cannot read {path}: it is larger than {SIZE_LIMIT} bytes")));
    }
    Ok(data.into_iter().skip(offset).take(length).collect())
}
