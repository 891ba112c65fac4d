//! Limits the connections of viewers and deployers, which use the daemon's descriptors and memory. A second quota
//! limits their gRPC calls, because one connection can make many.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::StreamExt;
use http_body_util::{BodyStream, StreamBody};
use model::access::{Principal, Role};
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;

/// The maximum number of connections of one user or container. A log viewer opens two for each container.
const PER_CLIENT_MAX: usize = 512;
/// How many connections a gRPC connection counts as, because it carries concurrent requests.
const GRPC_WEIGHT: usize = 32;
/// How many bytes of a response count as one call.
const BYTES_PER_CALL: usize = 64 << 10;

/// The open connections by client name. Clones share them.
#[derive(Clone)]
pub struct Quota {
    used: Arc<Mutex<BTreeMap<String, usize>>>,
    total_max: usize,
}

impl Quota {
    /// Creates a quota for a process that may open `descriptors` files. A connection needs up to four.
    pub fn new(descriptors: u64) -> Self {
        Self { used: Arc::default(), total_max: (descriptors / 8).min(4096) as usize }
    }

    /// Creates a quota that counts gRPC calls in progress.
    pub fn for_calls() -> Self {
        Self::new(u64::MAX)
    }

    /// Admits a connection. Returns `None` if the client, or all limited clients together, have too many.
    pub fn admit(&self, principal: Principal) -> Option<Admitted> {
        Admitted { principal, weight: 0, quota: self.clone() }.grow_to(1)
    }
}

/// One connection's share of the quota, which is released on drop.
pub struct Admitted {
    pub principal: Principal,
    weight: usize,
    quota: Quota,
}

impl Admitted {
    /// Counts the connection as a gRPC connection. Returns `None` if that exceeds the quota.
    pub fn for_grpc(self) -> Option<Self> {
        self.grow_to(GRPC_WEIGHT)
    }

    /// Holds this share until `body` is dropped, and grows it with the largest frame, whose buffers a stream keeps. The
    /// body fails if that exceeds the quota. A response of any size fits into half of a client's quota.
    pub fn charge_by_size(self, body: Body) -> Body {
        let mut held = Some(self);
        let frames = BodyStream::new(body).map(move |frame| {
            let frame = frame?;
            let weight = frame.data_ref().map_or(0, |data| data.len() / BYTES_PER_CALL).min(PER_CLIENT_MAX / 2);
            held = held.take().and_then(|call| if weight > call.weight { call.grow_to(weight) } else { Some(call) });
            if held.is_none() {
                return Err(Status::resource_exhausted("too many large responses are in progress: try again later"));
            }
            Ok(frame)
        });
        Body::new(StreamBody::new(frames))
    }

    fn grow_to(mut self, weight: usize) -> Option<Self> {
        if self.principal.role != Role::Admin {
            let added = weight - self.weight;
            let total_max = self.quota.total_max;
            let mut used = self.quota.used.lock();
            let own = used.get(&self.principal.name).unwrap_or(&0) + added;
            if own > PER_CLIENT_MAX.min(total_max / 2) || used.values().sum::<usize>() + added > total_max {
                tracing::warn!(client = self.principal.name, "refusing an API client that has reached its quota");
                return None;
            }
            used.insert(self.principal.name.clone(), own);
            self.weight = weight;
        }
        Some(self)
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let mut used = self.quota.used.lock();
        if let Some((name, own)) = used.remove_entry(&self.principal.name).filter(|(_, own)| *own > self.weight) {
            used.insert(name, own - self.weight);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn viewers_are_limited_separately_and_together_but_admins_are_not() {
        let quota = Quota::new(1024);
        let admit = |name: &str, role| quota.admit(Principal::new(name, role));
        let rest: Vec<_> = (0..1000).filter_map(|_| admit("ann", Role::Viewer)).collect();
        let grpc: Vec<_> = (0..1000).filter_map(|_| admit("bob", Role::Deployer)?.for_grpc()).collect();
        assert_eq!((rest.len(), grpc.len()), (64, 2));
        assert!(admit("eve", Role::Viewer).is_none());
        assert!(admit("root", Role::Admin).and_then(Admitted::for_grpc).is_some());
        drop((rest, grpc));
        assert!(quota.used.lock().is_empty());
    }

    #[tokio::test]
    async fn large_responses_use_up_the_quota_sooner() {
        use http_body_util::{BodyExt, Full};

        let quota = Quota::for_calls();
        let data = bytes::Bytes::from(vec![0; 10 << 20]);
        let mut open = Vec::new();
        for _ in 0..10 {
            let call = quota.admit(Principal::new("ann", Role::Viewer)).unwrap();
            let mut body = call.charge_by_size(Body::new(Full::new(data.clone())));
            if body.frame().await.unwrap().is_ok() {
                open.push(body);
            }
        }
        assert_eq!(open.len(), 3);
    }
}
