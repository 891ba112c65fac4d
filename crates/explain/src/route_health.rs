//! The health of HTTP routes and their certificates. Pure.

use client::routes::RouteStatus;
use model::{CertificateStatus, Timestamp};

use crate::health::Health;

/// What a route does with a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer<'a> {
    Closed,
    Maintenance,
    /// Its `forward_auth` service is unusable.
    NoAuthentication,
    Redirect(&'a str),
    /// It holds the request until a task has started.
    Idle,
    /// It chooses one of the ready tasks, or responds with 503 if there is none.
    Forward {
        ready: usize,
        tasks: usize,
    },
}

impl<'a> Answer<'a> {
    /// Finds the first rule of `route` that applies.
    pub fn of(route: &'a RouteStatus) -> Self {
        match (&route.spec.redirect, route.ready_backends()) {
            _ if route.spec.is_closed() => Self::Closed,
            _ if route.maintenance.is_some() => Self::Maintenance,
            _ if route.missing_auth_service.is_some() => Self::NoAuthentication,
            (Some(url), _) => Self::Redirect(url),
            (None, 0) if route.is_idle => Self::Idle,
            (None, ready) => Self::Forward { ready, tasks: route.backends.len() },
        }
    }

    /// Returns the route's health, and a few words that describe it.
    pub fn health(self) -> (Health, String) {
        let count = |ready: usize, tasks: usize| format!("{ready} of {tasks} ready");
        match self {
            Self::Closed => (Health::Stopped, "closed".into()),
            Self::Maintenance => (Health::Maintenance, "maintenance".into()),
            Self::NoAuthentication => (Health::Failing, "cannot authenticate".into()),
            Self::Redirect(_) => (Health::Healthy, "redirecting".into()),
            Self::Idle => (Health::Healthy, "idle".into()),
            Self::Forward { ready: 0, tasks } => (Health::Failing, count(0, tasks)),
            Self::Forward { ready, tasks } if ready < tasks => (Health::Degraded, count(ready, tasks)),
            Self::Forward { ready, tasks } => (Health::Healthy, count(ready, tasks)),
        }
    }
}

/// Returns the health of a route's certificate, and the word that describes it.
pub fn certificate_health(status: &CertificateStatus, now: Timestamp) -> (Health, &'static str) {
    match (status.expires_at.is_set(), !status.error.is_empty()) {
        (false, false) => (Health::Starting, "pending"),
        (false, true) => (Health::Failing, "failed"),
        _ if status.expires_at <= now => (Health::Failing, "expired"),
        (true, true) => (Health::Degraded, "needs attention"),
        (true, false) => (Health::Healthy, "valid"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_health_follows_its_expiry_and_last_error() {
        let state = |expires_at, error: &str| {
            let status =
                CertificateStatus { expires_at: Timestamp(expires_at), error: error.into(), ..Default::default() };
            certificate_health(&status, Timestamp(10)).1
        };
        assert_eq!([0, 10, 11].map(|at| state(at, "")), ["pending", "expired", "valid"]);
        assert_eq!([0, 10, 11].map(|at| state(at, "rate limited")), ["failed", "expired", "needs attention"]);
    }
}
