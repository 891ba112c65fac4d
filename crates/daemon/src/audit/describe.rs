//! Describes gRPC calls for the audit log. Only the fields that are listed here are recorded, so that environment
//! values, command arguments and credentials never reach the log.

use api::{files, image, network, node};
use prost::Message;

use super::file::Record;

/// Copies fields of an encoded message to a record. Returns `None` if the message lacks them.
pub type Reader = fn(&[u8], &mut Record) -> Option<()>;

/// How a call is recorded.
pub struct Call<'a> {
    pub kind: &'static str,
    pub action: &'a str,
    pub read_request: Option<Reader>,
    pub read_response: Option<Reader>,
}

/// Makes a [`Reader`] for a message type, or for one variant of its `oneof`.
macro_rules! reader {
    ($type:ty $([$oneof:ident: $variant:path])?, |$it:ident| $($field:ident = $value:expr),+) => {
        Some((|bytes, record| {
            let $it = <$type>::decode(bytes).ok()?;
            $(let $variant($it) = $it.$oneof? else { return None };)?
            $(record.$field = $value;)+
            Some(())
        }) as Reader)
    };
}

/// Removes the protobuf package from a gRPC path, which leaves `SERVICE/METHOD`. Other text is unchanged.
pub fn short_path(path: &str) -> &str {
    path.strip_prefix("/orca.").and_then(|rest| rest.split_once(".v1.")).map_or(path, |(_, short)| short)
}

/// Describes the call at a gRPC path. Returns `None` if the node does not record it.
pub fn call(path: &str) -> Option<Call<'_>> {
    let path = short_path(path);
    // The managers record changes to the cluster state. The other calls only accompany a recorded change.
    if ["Control/", "Node/CreateExec", "Node/Resize", "Node/Record"].iter().any(|prefix| path.starts_with(prefix)) {
        return None;
    }

    let kinds = [
        ("container", container(path)),
        ("image", image(path)),
        ("volume", volume(path)),
        ("network", network(path)),
        ("node", daemon(path)),
    ];

    let known = kinds.into_iter().find_map(|(kind, action)| Some((kind, action?)));
    // A call that is not described here is recorded by its path.
    let (kind, (action, read_request)) = known.unwrap_or(("request", (path, None)));
    let read_response = match path {
        "Node/CreateContainer" => reader!(node::CreateContainerResponse, |it| name = it.name, id = it.id),
        "Node/CreateVolume" => reader!(node::Volume, |it| name = it.name),
        _ => None,
    };
    Some(Call { kind, action, read_request, read_response })
}

type Action = (&'static str, Option<Reader>);

fn container(path: &str) -> Option<Action> {
    Some(match path {
        "Node/CreateContainer" => {
            ("create", reader!(node::CreateContainerRequest, |it| detail = it.spec?.image, name = it.name?))
        }
        "Node/StartContainer" => ("start", reader!(node::StartContainerRequest, |it| name = it.container)),
        "Node/StopContainer" => ("stop", reader!(node::StopContainerRequest, |it| name = it.container)),
        "Node/HoldContainer" => ("stop", reader!(node::HoldContainerRequest, |it| name = it.container)),
        "Node/RestartContainer" => ("restart", reader!(node::RestartContainerRequest, |it| name = it.container)),
        "Node/KillContainer" => {
            ("kill", reader!(node::KillContainerRequest, |it| name = it.container, detail = it.signal))
        }
        "Node/RemoveContainer" => ("remove", reader!(node::RemoveContainerRequest, |it| name = it.container)),
        "Node/RemoveLink" => ("unlink", reader!(node::RemoveLinkRequest, |it| name = it.link)),
        "Node/PauseContainer" => ("pause", reader!(node::PauseContainerRequest, |it| name = it.container)),
        "Node/UnpauseContainer" => ("unpause", reader!(node::UnpauseContainerRequest, |it| name = it.container)),
        "Node/RenameContainer" => {
            ("rename", reader!(node::RenameContainerRequest, |it| name = it.container, detail = it.name))
        }
        "Node/UpdateContainer" => ("update", reader!(node::UpdateContainerRequest, |it| name = it.container)),
        "Node/Attach" | "Node/AttachOneOff" => (
            "attach",
            reader!(node::AttachInput [input: node::attach_input::Input::Start],
                |it| name = it.container, action = it.start_container.then(|| "start".into())?),
        ),
        "Node/Exec" => (
            "exec",
            reader!(node::ExecInput [input: node::exec_input::Input::Start],
                |it| name = it.container, detail = it.args.first()?.split(' ').next()?.into()),
        ),
        "Node/PortForward" => (
            "port-forward",
            reader!(node::ForwardMessage [part: node::forward_message::Part::Start],
                |it| name = it.container, detail = it.port.to_string()),
        ),
        "Files/CopyTo" => (
            "copy",
            reader!(files::CopyToRequest [part: files::copy_to_request::Part::Header],
                |it| name = it.container, detail = String::from_utf8_lossy(&it.path).into()),
        ),
        "Files/Commit" => ("commit", reader!(files::CommitRequest, |it| name = it.container, detail = it.reference?)),
        _ => return None,
    })
}

fn image(path: &str) -> Option<Action> {
    Some(match path {
        "Node/ImportImage" => (
            "import",
            reader!(node::ImportImageRequest [part: node::import_image_request::Part::Header],
                |it| name = it.reference?),
        ),
        "Node/LoadImage" => ("load", None),
        "Node/RemoveImage" => ("remove", reader!(node::RemoveImageRequest, |it| name = it.image)),
        "Images/Tag" => ("tag", reader!(image::TagRequest, |it| name = it.target, detail = it.source)),
        "Images/Distribute" => {
            ("distribute", reader!(image::DistributeRequest, |it| name = it.name, detail = it.digests.join(", ")))
        }
        "Images/Prune" => ("prune", None),
        "Images/Pull" => ("pull", reader!(image::PullRequest, |it| name = it.reference)),
        "Images/Push" => ("push", reader!(image::PushRequest, |it| name = it.reference)),
        "Images/RegistryTunnel" => ("copy", None),
        "Builder/Build" => (
            "build",
            reader!(image::BuildInput [input: image::build_input::Input::Start], |it| name = it.tags.join(", ")),
        ),
        "Builder/PruneBuildCache" => ("prune-build-cache", None),
        _ => return None,
    })
}

fn volume(path: &str) -> Option<Action> {
    let snapshot = reader!(node::VolumeSnapshotRequest, |it| name = it.volume, detail = it.name);
    Some(match path {
        "Node/CreateVolume" => ("create", reader!(node::CreateVolumeRequest, |it| name = it.name?)),
        "Node/RemoveVolume" => ("remove", reader!(node::RemoveVolumeRequest, |it| name = it.volume)),
        "Node/PruneVolumes" => ("prune", None),
        "Node/RecreateVolume" => ("recreate", reader!(node::RecreateVolumeRequest, |it| name = it.volume)),
        "Node/CreateVolumeSnapshot" => ("snapshot-create", snapshot),
        "Node/RestoreVolumeSnapshot" => ("snapshot-restore", snapshot),
        "Node/RemoveVolumeSnapshot" => ("snapshot-remove", snapshot),
        "Node/ExportVolume" => ("export", reader!(node::ExportVolumeRequest, |it| name = it.volume)),
        "Node/ImportVolume" => (
            "import",
            reader!(node::ImportVolumeRequest [part: node::import_volume_request::Part::Volume], |it| name = it),
        ),
        _ => return None,
    })
}

fn network(path: &str) -> Option<Action> {
    Some(match path.strip_prefix("Networks/")? {
        "ReplaceNetworks" => (
            "create",
            reader!(network::ReplaceRequest, |it| name =
                Vec::from_iter(it.networks.into_iter().map(|it| it.name)).join(", ")),
        ),
        "CreateNetwork" => ("create", reader!(network::CreateRequest, |it| name = it.name)),
        "RemoveNetwork" => ("remove", reader!(network::RemoveRequest, |it| name = it.network)),
        "PruneNetworks" => ("prune", None),
        "ConnectNetwork" => {
            ("connect", reader!(network::ConnectRequest, |it| detail = it.container, name = it.attachment?.network))
        }
        "DisconnectNetwork" => {
            ("disconnect", reader!(network::DisconnectRequest, |it| name = it.network, detail = it.container))
        }
        _ => return None,
    })
}

fn daemon(path: &str) -> Option<Action> {
    let action = match path {
        "Swarm/Init" => "init",
        "Swarm/Join" => "join",
        "Swarm/Leave" => "leave",
        "Swarm/Unlock" => "unlock",
        "Swarm/Restore" => "restore",
        "Swarm/Rebuild" => "rebuild",
        "Daemon/Stop" => "stop",
        "Daemon/Upgrade" => {
            return Some(("upgrade", reader!(api::daemon::UpgradeRequest, |it| detail = it.rolling_digest?)));
        }
        "Node/Reset" => "reset",
        _ => return None,
    };
    Some((action, None))
}
