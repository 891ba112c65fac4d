//! HTTP routes with their backends and certificates. Pure.

use client::routes::RouteStatus;
use model::{CertificateStatus, Service, Timestamp};
use serde::Serialize;

use super::rows::millis;
use crate::cluster::Snapshot;
use crate::error::Result;

/// Routes sorted by host and path, and a sentence for each certificate or proxy that has failed.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Routes {
    routes: Vec<Route>,
    /// Failed certificates and proxies, as sentences.
    problems: Vec<String>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Route {
    url: String,
    service: String,
    target: u16,
    redirect: Option<String>,
    ready: usize,
    backends: usize,
    /// `None` if the route does not use TLS.
    certificate: Option<Certificate>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
struct Certificate {
    #[cfg_attr(test, ts(type = "'valid' | 'pending' | 'failed' | 'expired' | 'needs attention'"))]
    state: &'static str,
    #[cfg_attr(test, ts(type = "'acme' | 'local' | 'secrets'"))]
    source: &'static str,
    issuer: String,
    expires_at: Option<i64>,
    next_attempt: Option<i64>,
}

/// Lists all routes, or only those of the named service or stack.
pub fn list(snapshot: &Snapshot, service: Option<&str>, stack: Option<&str>) -> Result<Routes> {
    let is_selected = |it: &&Service| {
        service.is_none_or(|name| it.spec.name == name) && (stack.is_none() || it.spec.owning_stack() == stack)
    };
    let table = snapshot.route_table(snapshot.require()?.services().filter(is_selected));
    let problems = table.problems().iter().map(|problem| format!("The {problem}")).collect();
    Ok(Routes { routes: table.routes.into_iter().map(|status| route(status, snapshot.now)).collect(), problems })
}

fn route(status: RouteStatus, now: Timestamp) -> Route {
    Route {
        ready: status.ready_backends(),
        backends: status.backends.len(),
        url: status.url,
        service: status.service,
        target: status.spec.target,
        redirect: status.spec.redirect,
        certificate: status.certificate.map(|status| certificate(status, now)),
    }
}

fn certificate(status: CertificateStatus, now: Timestamp) -> Certificate {
    let has_error = !status.error.is_empty();
    let state = match (status.expires_at.is_set(), has_error) {
        (false, false) => "pending",
        (false, true) => "failed",
        _ if status.expires_at <= now => "expired",
        (true, true) => "needs attention",
        (true, false) => "valid",
    };

    Certificate {
        state,
        source: status.source.as_str(),
        issuer: status.issuer,
        expires_at: millis(status.expires_at),
        next_attempt: millis(status.next_attempt).filter(|_| has_error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_state_follows_its_expiry_and_last_error() {
        let state = |expires_at, error: &str| {
            let status =
                CertificateStatus { expires_at: Timestamp(expires_at), error: error.into(), ..Default::default() };
            certificate(status, Timestamp(10)).state
        };
        assert_eq!([0, 10, 11].map(|at| state(at, "")), ["pending", "expired", "valid"]);
        assert_eq!([0, 10, 11].map(|at| state(at, "rate limited")), ["failed", "expired", "needs attention"]);
    }
}
