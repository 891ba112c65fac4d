//! BuildKit's `Control` service.

use std::sync::{Arc, OnceLock};

use api::image::{BuildCacheEntry, ListBuildCacheRequest, PruneBuildCacheRequest};
use docker_types::convert::build_cache_kind;
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};

use super::options::HOST_GATEWAY;
use super::proto::control_server::Control;
use super::proto::{
    Attrs, Empty, InfoResponse, Platform, PruneRequest, SessionData, SolveRequest, SolveResponse, StatusRequest,
    StatusUpdate, Time, Usage, UsageRecord, UsageRequest, Version, Worker, Workers,
};
use super::state::{Frontend, Solve};
use super::status::Progress;
use super::table::RENDEZVOUS_TIMEOUT;
use super::{gateway, llb, prune, upgrade};
use crate::client::{BUILDKIT_VERSION, CacheFilter};

/// The architectures for which the worker looks for an emulator.
const ARCHITECTURES: [&str; 7] = ["amd64", "arm64", "arm", "386", "ppc64le", "riscv64", "s390x"];

#[tonic::async_trait]
impl Control for Frontend {
    type StatusStream = BoxStream<'static, Result<StatusUpdate, Status>>;
    type SessionStream = BoxStream<'static, Result<SessionData, Status>>;
    type PruneStream = BoxStream<'static, Result<UsageRecord, Status>>;

    async fn info(&self, _: Request<Empty>) -> Result<Response<InfoResponse>, Status> {
        Ok(Response::new(InfoResponse { version: Some(version()) }))
    }

    async fn list_workers(&self, _: Request<Empty>) -> Result<Response<Workers>, Status> {
        Ok(Response::new(Workers { workers: vec![worker()] }))
    }

    async fn solve(&self, request: Request<SolveRequest>) -> Result<Response<SolveResponse>, Status> {
        let request = request.into_inner();
        let (progress, events) = Progress::channel();
        let events = Arc::new(Mutex::new(Some(events)));
        let registration = self.state.events.register(self.engine.caller(), &request.id, events.clone())?;
        let metadata = run(self, request, progress).await;

        // A short build may end before the client's `Status` call arrives.
        if events.lock().is_some() {
            tokio::spawn(async move {
                tokio::time::sleep(RENDEZVOUS_TIMEOUT).await;
                drop(registration);
            });
        }
        Ok(Response::new(SolveResponse { metadata: metadata? }))
    }

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<Self::StatusStream>, Status> {
        let id = request.into_inner().id;
        let events = self.state.events.wait(self.engine.caller(), &id).await?.lock().take();
        let events = events.ok_or_else(|| Status::already_exists(format!("build {id} already has a status stream")))?;
        Ok(Response::new(events.into_updates(id).map(Ok).boxed()))
    }

    async fn session(&self, request: Request<Streaming<SessionData>>) -> Result<Response<Self::SessionStream>, Status> {
        upgrade::tunnel_session(self, request).await.map(Response::new)
    }

    async fn disk_usage(&self, request: Request<UsageRequest>) -> Result<Response<Usage>, Status> {
        let UsageRequest { filters, unused_nanos } = request.into_inner();
        let filters = CacheFilter::parse_all(&prune::from_buildkit(&filters, unused_nanos)?)?;
        let mut entries =
            self.engine.builder.clone().list_build_cache(ListBuildCacheRequest {}).await?.into_inner().entries;
        entries.retain(|entry| filters.iter().all(|filter| filter.matches(entry)));
        Ok(Response::new(Usage { records: entries.into_iter().map(usage_record).collect() }))
    }

    async fn prune(&self, request: Request<PruneRequest>) -> Result<Response<Self::PruneStream>, Status> {
        let request = request.into_inner();
        let request = PruneBuildCacheRequest {
            filters: prune::from_buildkit(&request.filters, request.unused_nanos)?,
            keep: (request.reserved_bytes > 0).then_some(request.reserved_bytes),
            max_used: request.max_used_bytes,
            min_free: request.min_free_bytes,
        };
        let pruned = client::images::prune_build_cache(&self.engine, request).await?;
        Ok(Response::new(stream::iter(pruned).map(usage_record).map(Ok).boxed()))
    }
}

/// Runs the frontend that the request names. Without one, waits until the client has finished its gateway calls.
async fn run(frontend: &Frontend, request: SolveRequest, progress: Progress) -> Result<Attrs, Status> {
    if request.definition.as_ref().is_some_and(|definition| !definition.operations.is_empty()) {
        return Err(llb::not_supported().into());
    }

    let (fetcher, _cancel) = frontend.fetcher();
    let (finish, mut finished) = mpsc::channel(1);
    let solve =
        Arc::new(Solve { request, progress, fetcher, built: OnceLock::new(), source: Mutex::default(), finish });
    if !solve.request.frontend.is_empty() {
        return Ok(gateway::build(frontend, &solve, &solve.request).await?.1);
    }

    let _registration = frontend.state.solves.register(frontend.engine.caller(), &solve.request.id, solve.clone())?;
    finished.recv().await.transpose()?;
    match solve.built.get() {
        Some((_, metadata)) => Ok(metadata.clone()),
        None if solve.request.exporters.is_empty() => Ok(Attrs::new()),
        None => Err(llb::not_supported().into()),
    }
}

fn version() -> Version {
    Version { package: "orca".into(), version: BUILDKIT_VERSION.into() }
}

fn worker() -> Worker {
    let host = oci::manifest::Platform::host();
    let emulated =
        ARCHITECTURES.into_iter().filter(|name| *name != host.architecture && crate::solve::has_emulator(name));
    let architectures = std::iter::once(host.architecture.as_str()).chain(emulated);
    let platforms = architectures.map(|name| Platform { architecture: name.into(), os: host.os.clone() }).collect();
    let labels = Attrs::from([
        // Without this label, buildx refuses several platforms, image archives and cache exports.
        ("org.mobyproject.buildkit.worker.snapshotter".into(), "overlayfs".into()),
        ("org.mobyproject.buildkit.worker.moby.host-gateway-ip".into(), HOST_GATEWAY.to_string()),
    ]);
    Worker { id: "orca".into(), labels, platforms, version: Some(version()) }
}

fn usage_record(entry: BuildCacheEntry) -> UsageRecord {
    let kind = build_cache_kind(&entry).to_owned();
    let time = |seconds| Some(Time { seconds, nanos: 0 });
    let BuildCacheEntry { id, description, size, created_at, used_at, mount } = entry;
    UsageRecord { id, mutable: mount, size, created: time(created_at), used: time(used_at), description, kind }
}
