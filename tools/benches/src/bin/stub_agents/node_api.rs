//! The node API of a stub agent. It has only `ReadCounters`, which the dashboard calls on every node.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use api::node::{ContainerCounters, ProxyCounters, ReadCountersRequest, ReadCountersResponse};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tonic::body::Body;
use tonic::server::{Grpc, NamedService, UnaryService};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use crate::join::{CPUS, MEMORY};
use crate::tasks::Tasks;

#[derive(Clone)]
pub struct NodeApi(pub Arc<Mutex<Tasks>>);

impl NamedService for NodeApi {
    const NAME: &'static str = api::node::node_server::SERVICE_NAME;
}

impl tower::Service<http::Request<Body>> for NodeApi {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let method = ReadCounters(self.0.clone());
        Box::pin(async move {
            if !request.uri().path().ends_with("/ReadCounters") {
                return Ok(Status::unimplemented("this node is a stub agent without containers").into_http());
            }
            let codec = ProstCodec::<ReadCountersResponse, ReadCountersRequest>::default();
            Ok(Grpc::new(codec).unary(method, request).await)
        })
    }
}

struct ReadCounters(Arc<Mutex<Tasks>>);

impl UnaryService<ReadCountersRequest> for ReadCounters {
    type Response = ReadCountersResponse;
    type Future = std::future::Ready<Result<Response<ReadCountersResponse>, Status>>;

    fn call(&mut self, _: Request<ReadCountersRequest>) -> Self::Future {
        std::future::ready(Ok(Response::new(read_counters(&self.0.lock()))))
    }
}

/// Reports a twentieth of a core and 128 MiB for each running container.
fn read_counters(tasks: &Tasks) -> ReadCountersResponse {
    let uptime = u64::try_from(agent::clock::now().monotonic.as_nanos()).unwrap_or_default();
    let containers = tasks.running().map(|container| ContainerCounters {
        id: container.id.to_string(),
        pid: container.pid.unwrap_or_default(),
        cpu: uptime / 20,
        memory: 128 << 20,
        ..ContainerCounters::default()
    });
    let proxy = Some(ProxyCounters::default());
    ReadCountersResponse { uptime, cpus: CPUS, memory: MEMORY, containers: containers.collect(), proxy }
}
