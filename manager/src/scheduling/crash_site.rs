//! Marks the work on one service, so that a crash during it is attributed to that service. Pure.

use model::Service;
use sys::crash::{self, Guard, Stage, Subject};

/// Marks the reconciliation, allocation or scheduling of `service`, until the result is dropped.
pub fn planning(service: &Service) -> Guard {
    enter(Stage::Plan, "plan", service)
}

/// Marks the building of the endpoint of `service`, until the result is dropped.
pub fn publishing(service: &Service) -> Guard {
    enter(Stage::Publish, "publish", service)
}

/// Returns the revision from which crashes count against `service`: the time of its last change.
///
/// A version would not do. A plan may crash on a draft of the service, whose versions are later given to real changes.
pub fn revision(service: &Service) -> u64 {
    service.meta.updated_at.0.unsigned_abs()
}

fn enter(stage: Stage, point: &str, service: &Service) -> Guard {
    let guard = crash::enter(Subject { stage, id: service.id.bits(), revision: revision(service) });
    crash::inject(point, &service.spec.labels);
    guard
}
