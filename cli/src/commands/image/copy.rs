//! `orca image copy`: copies images unchanged between registries, nodes, directories and archives.

use std::io::BufWriter;
use std::path::Path;
use std::sync::Arc;

use ::registry::{CopyEndpoint, Registries};
use api::node::InspectImageRequest;
use clap::Args;
use http_client::connector::TunnelDialer;
use image_io::layout::Layout;
use oci::manifest::Platform;
use oci::reference::CLUSTER_DOMAIN;
use oci::{Digest, Reference};
use sys::fs::{AtomicFile, Durability};

use super::transport::Location;
use crate::client::{Client, DaemonTarget, default_platform};
use crate::commands::node;
use crate::error::{Error, Result};
use crate::output::format;
use crate::registry::registry_dialer;
use crate::registry::remote::{InsecureArgs, parse_with_credentials};
use crate::registry::{self, push_image};

/// The write buffer size for archives, in bytes.
const WRITE_BUFFER_BYTES: usize = 256 << 10;

/// The text printed at the end of `orca image copy --help`.
pub const COPY_EXAMPLES: &str = "\
Services never use a tag that exists only on a worker. To make an image that was built on a worker
available to the cluster, run one of these on a manager:

  orca image copy node:WORKER/shop:1 docker-daemon:shop:1    keep it on this manager, as shop:1
  orca image copy node:WORKER/shop:1 registry.orca/shop:1    keep it on all managers

The worker decides what its own tag means. To get exactly one image, name it by its full id:
node:WORKER/sha256:ID.";

/// Arguments of `orca image copy`.
#[derive(Debug, Args)]
pub struct CopyArgs {
    #[command(flatten)]
    trust: InsecureArgs,
    /// Copy all platforms or fail (the default if the target can store multiple platforms)
    #[arg(short, long, conflicts_with = "platform")]
    all: bool,
    /// Copy only this platform, such as linux/arm64
    #[arg(long)]
    platform: Option<String>,
    /// Image to copy: NAME[:TAG|@DIGEST] in a registry or the cluster registry, docker-daemon:IMAGE on this node,
    /// node:NODE/IMAGE on any node, oci:DIR[:NAME], oci-archive:FILE[:NAME] or docker-archive:FILE[:IMAGE]
    source: String,
    /// Destination, in the same format as the source
    target: String,
}

/// Copies an image between two locations. Temporary data is removed when the command exits, even if it is interrupted.
pub async fn copy(host: &DaemonTarget, args: CopyArgs) -> Result<()> {
    let from = Location::parse(&args.source)?;
    let to = Location::parse(&args.target)?;
    if to.is_single_platform() && args.all {
        return Err(Error::Unsupported {
            what: format!("--all with the target {}", args.target),
            instead: "this target stores only one platform; select it with --platform".into(),
        });
    }

    let wanted = args.platform.as_deref().map(str::parse::<Platform>).transpose().map_err(failed)?;
    let work = async {
        let source = source(host, &from).await?;
        let target = target(host, &to).await?;
        let platform = match wanted {
            None if to.is_single_platform() => Some(default_platform(host).await),
            wanted => wanted,
        };
        let names: Vec<&Reference> = [&from, &to].into_iter().filter_map(Location::name).collect();
        let copied = args.trust.registries(&names).copy(&source, &target, platform.as_ref()).await?;

        match (target, &to) {
            (CopyEndpoint::Layout(layout, _), Location::Archive { path, docker, .. }) => {
                let path = path.clone();
                let docker = *docker;
                run_blocking(move || write_file(&layout, docker, &path)).await?;
            }
            // The connected manager now has the image. Replicate it to the other managers.
            (_, Location::ClusterRegistry(name)) => {
                push_image(&mut Client::connect(host).await?, &name.to_string(), false).await?;
            }
            _ => {}
        }
        Ok::<_, Error>(copied.digest)
    };

    let digest = tokio::select! {
        digest = work => digest?,
        Ok(()) = tokio::signal::ctrl_c() => return Err(Error::Exit(130)),
    };
    let shown = to.name().map_or(args.target, Reference::familiar);
    format::write(&format!("{shown}@{digest}\n"))
}

fn failed(error: impl std::error::Error) -> Error {
    Error::Registry(error.to_string())
}

/// Runs blocking disk I/O on the blocking thread pool.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|_| Error::Registry("the copy was interrupted".into()))?
}

async fn source(host: &DaemonTarget, from: &Location) -> Result<CopyEndpoint> {
    let (layout, label) = match from {
        Location::Registry(name) => return Ok(CopyEndpoint::Registry(parse_with_credentials(&name.to_string())?)),
        Location::Node { .. } | Location::ClusterRegistry(_) => {
            let (mut client, image) = node_client(Client::connect(host).await?, from).await?;
            let found = client.node.inspect_image(InspectImageRequest { image: image.clone() }).await?.into_inner();
            let digest = found.digest.parse::<Digest>().map_err(|error| Error::Registry(error.to_string()))?;

            // An untagged image is requested by its digest alone.
            let name = found.references.first().map_or("unnamed", String::as_str);
            let name: Reference = name.parse().map_err(failed)?;
            let dialer = registry_dialer(&client);
            let name = name.at_digest(digest);
            if matches!(from, Location::Node { node: Some(_), .. }) {
                return pinned_source(dialer, &image, name).await;
            }
            return Ok(CopyEndpoint::Node(dialer, name));
        }
        Location::Layout(dir, label) => (Layout::open(dir).map_err(failed)?, label.clone()),
        Location::Archive { path, label, .. } => {
            let file = std::fs::File::open(path).map_err(|source| Error::File {
                action: "open",
                path: path.clone(),
                source,
            })?;
            (
                run_blocking(move || Layout::from_archive(file, &std::env::temp_dir()).map_err(failed)).await?,
                label.clone(),
            )
        }
    };
    Ok(CopyEndpoint::Layout(Arc::new(layout), label))
}

/// Returns the copy source for the image `wanted` on another node. `reported` is the reference that the node resolved
/// `wanted` to.
///
/// If `wanted` is a digest or an ID, verifies that the node did not substitute another image.
async fn pinned_source(dialer: TunnelDialer, wanted: &str, reported: Reference) -> Result<CopyEndpoint> {
    let Some(hex) = pinned_hex(wanted) else { return Ok(CopyEndpoint::Node(dialer, reported)) };
    let matches = |digest: &Digest| digest.hex().starts_with(hex);
    if reported.digest().is_some_and(matches)
        || registry::direct_client(Vec::new()).image_id(&dialer, &reported).await?.as_ref().is_some_and(matches)
    {
        return Ok(CopyEndpoint::Node(dialer, reported));
    }

    match Digest::from_hex(hex) {
        // If `wanted` is the digest of an index, the node reports the manifest for its own platform instead. Request
        // the index by digest, which the copy then verifies.
        Ok(digest) if wanted.contains('@') => Ok(CopyEndpoint::Node(dialer, reported.at_digest(digest))),
        _ => Err(Error::Registry(format!("the node returned a different image for {wanted}; nothing was copied"))),
    }
}

/// Returns the hexadecimal digits of `NAME@sha256:HEX`, `sha256:HEX`, or a bare ID of at least 12 digits.
fn pinned_hex(image: &str) -> Option<&str> {
    let prefixed = image.rsplit('@').next()?.strip_prefix("sha256:");
    let hex = prefixed.or((image.len() >= 12).then_some(image))?;
    hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')).then_some(hex)
}

async fn target(host: &DaemonTarget, to: &Location) -> Result<CopyEndpoint> {
    let (layout, label) = match to {
        Location::Registry(name) => return Ok(CopyEndpoint::Registry(parse_with_credentials(&name.to_string())?)),
        Location::Node { .. } | Location::ClusterRegistry(_) => {
            let (client, image) = node_client(Client::connect_or_start(host).await?, to).await?;
            let name: Reference = image.parse().map_err(failed)?;
            if name.digest().is_some() {
                return Err(Error::Registry(format!("{image} has a digest, but a tag is required here")));
            }
            return Ok(CopyEndpoint::Node(registry_dialer(&client), name.with_default_tag()));
        }
        Location::Layout(dir, label) => (Layout::create(dir), label.clone()),
        Location::Archive { path, label, .. } => {
            // Stage the blobs next to the archive, because that filesystem is expected to have enough space.
            let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
            (Layout::temporary(dir), label.clone())
        }
    };
    Ok(CopyEndpoint::Layout(Arc::new(layout.map_err(failed)?), label))
}

/// Returns a client for the node that holds or will receive the image, and the image's name on that node.
async fn node_client(mut client: Client, location: &Location) -> Result<(Client, String)> {
    match location {
        Location::Node { node: Some(node), image } => Ok((node::connect_to(&mut client, node).await?.0, image.clone())),
        Location::Node { node: None, image } => Ok((client, image.clone())),
        // For the cluster registry, use the connected node, because every manager stores all of that registry's images.
        // On a worker, looking up `self` fails, because only managers can list nodes.
        location => {
            let name = location.name().map(ToString::to_string).unwrap_or_default();
            Ok((node::connect_to(&mut client, "self").await?.0, name))
        }
    }
}

/// Configures `registries` to reach the cluster registry through the connected manager, if any of `names` refers to
/// that registry.
pub async fn with_cluster_registry(
    host: &DaemonTarget,
    registries: Registries,
    names: &[&Reference],
) -> Result<Registries> {
    let Some(name) = names.iter().find(|name| name.domain() == CLUSTER_DOMAIN) else { return Ok(registries) };
    let (client, _) =
        node_client(Client::connect(host).await?, &Location::ClusterRegistry(Reference::clone(name))).await?;
    Ok(registries.with_cluster(registry_dialer(&client)))
}

/// Writes the archive to a temporary file and renames it, so that `path` never holds a partial archive. A named
/// pipe, a device or a symlink such as `/dev/stdout` is written directly, because renaming would replace it.
fn write_file(layout: &Layout, docker: bool, path: &Path) -> Result<()> {
    let failure = |source| Error::File { action: "write", path: path.into(), source };
    if std::fs::symlink_metadata(path).is_ok_and(|found| !found.is_file()) {
        let file = std::fs::File::options().write(true).truncate(true).open(path).map_err(failure)?;
        return layout.pack(docker, BufWriter::with_capacity(WRITE_BUFFER_BYTES, file)).map_err(failed);
    }

    let file = AtomicFile::create_concurrent(path, 0o600, Durability::Synced).map_err(failure)?;
    layout.pack(docker, BufWriter::with_capacity(WRITE_BUFFER_BYTES, file.as_file())).map_err(failed)?;
    file.commit().map_err(failure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pinned_hex_accepts_digests_and_ids_but_not_tags() {
        for (image, hex) in [
            ("app:1@sha256:abc", Some("abc")),
            ("sha256:abc", Some("abc")),
            ("0123456789ab", Some("0123456789ab")),
            ("cafe", None),
            ("registry.example/app:1", None),
        ] {
            assert_eq!(pinned_hex(image), hex, "{image}");
        }
    }

    #[test]
    fn archive_does_not_replace_a_special_file() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::create(&dir.path().join("oci")).unwrap();
        let path = dir.path().join("socket");
        let _listener = std::os::unix::net::UnixListener::bind(&path).unwrap();

        assert!(write_file(&layout, false, &path).is_err());
        assert!(!path.is_file());
    }
}
