//! Translates `use_api_socket` and `x-orca-api-role` into the bind mounts of [`model::api_socket`].

use model::api_socket::{DOCKER_SOCKET, VIEWER_SOCKET, contains_host_socket, is_source};
use model::{Mount, MountSource, Propagation, Recursive};

use super::diagnostics::Diagnostics;
use super::fields::Fields;

const API_ROLE: &str = "x-orca-api-role";

/// Adds the API socket to the service's `mounts`, or restricts the one among them, as the two keys request.
pub fn apply(fields: &Fields, mounts: &mut Vec<Mount>, diagnostics: &mut Diagnostics) {
    let is_viewer = is_viewer(fields, diagnostics);
    let is_needed = fields.flag("use_api_socket") || is_viewer && !mounts.iter().any(is_socket);
    let is_target_taken = mounts.iter().any(|mount| [DOCKER_SOCKET, "/run/docker.sock"].contains(&&*mount.target));
    if is_needed && !is_target_taken {
        mounts.push(Mount { target: DOCKER_SOCKET.into(), read_only: false, source: bind(DOCKER_SOCKET) });
    }
    if is_viewer {
        restrict(fields, mounts, diagnostics);
    }
}

fn is_viewer(fields: &Fields, diagnostics: &mut Diagnostics) -> bool {
    // A key without a value must not leave the service with full access.
    let is_present = fields.has_key(API_ROLE);
    if fields.text(API_ROLE).as_deref() != Some("viewer") && is_present {
        fields.invalid(API_ROLE, "expected viewer", diagnostics);
    }
    is_present
}

/// Replaces the socket with the viewer's socket, and rejects the mounts that would bypass it.
fn restrict(fields: &Fields, mounts: &mut [Mount], diagnostics: &mut Diagnostics) {
    if !mounts.iter().any(is_socket) {
        fields.invalid(API_ROLE, format!("another volume is mounted at {DOCKER_SOCKET}: remove it"), diagnostics);
    }

    for mount in mounts {
        match &mount.source {
            MountSource::Bind { path, .. } if is_source(path) => mount.source = bind(VIEWER_SOCKET),
            MountSource::Bind { path, .. } if contains_host_socket(path) => {
                let reason = format!("the mount of {path} contains the unrestricted socket: mount a narrower path");
                fields.invalid(API_ROLE, reason, diagnostics);
            }
            _ => {}
        }
    }
}

fn is_socket(mount: &Mount) -> bool {
    matches!(&mount.source, MountSource::Bind { path, .. } if is_source(path))
}

fn bind(path: &str) -> MountSource {
    let propagation = Propagation::Rprivate;
    let recursive = Recursive::Enabled;
    MountSource::Bind { path: path.into(), create: false, propagation, recursive, relabel: None }
}
