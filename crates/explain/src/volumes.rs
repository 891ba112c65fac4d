//! Judges the copies of volumes and their moves.

pub use client::cluster_volumes::ClusterVolumes;
use model::{ClusterVolume, MovePhase, VolumeMove};

use crate::health::Health;

/// Returns the health of a copy, and the word that describes it: `moving`, or its [status](ClusterVolumes::status).
pub fn copy_health(volumes: &ClusterVolumes, copy: &ClusterVolume) -> (Health, &'static str) {
    match volumes.status(copy) {
        _ if volumes.move_of(copy).is_some() => (Health::Starting, "moving"),
        "available" => (Health::Healthy, "available"),
        other => (Health::Failing, other),
    }
}

/// Returns the health of a move, the word that describes it, and its progress, warning or error.
pub fn move_health(volumes: &ClusterVolumes, moving: &VolumeMove) -> (Health, &'static str, String) {
    match moving.phase {
        MovePhase::Complete => (Health::Healthy, "complete", moving.warning().unwrap_or_default()),
        MovePhase::Failed if moving.error == model::MOVE_CANCELLED => (Health::Stopped, "cancelled", String::new()),
        MovePhase::Failed => (Health::Failing, "failed", moving.error.clone()),
        _ => (Health::Starting, "moving", volumes.describe_move(moving)),
    }
}
