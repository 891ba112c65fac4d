//! Converts mounts to Docker's `--mount` and `-v` forms.

use model::{MountSource, Propagation, Recursive};

use crate::types::{BindOptions, ImageOptions, Mount, TmpfsOptions, VolumeDriverConfig, VolumeOptions};

pub fn mount(mount: &model::Mount) -> Mount {
    let base = |kind: &str, source: &str| Mount {
        kind: kind.into(),
        source: source.into(),
        target: mount.target.clone(),
        read_only: mount.read_only,
        ..Mount::default()
    };

    match &mount.source {
        MountSource::Volume { name, no_copy, subpath, spec } => Mount {
            volume_options: VolumeOptions {
                no_copy: *no_copy,
                labels: spec.labels.clone(),
                subpath: subpath.clone().unwrap_or_default(),
                driver_config: (!spec.is_plain())
                    .then(|| VolumeDriverConfig { name: spec.driver_name().into(), options: spec.driver_opts.clone() }),
            },
            ..base("volume", name.as_deref().unwrap_or_default())
        },
        MountSource::Bind { path, create, propagation, recursive, .. } => Mount {
            bind_options: BindOptions {
                propagation: if *propagation == Propagation::Rprivate { "" } else { propagation.as_str() }.into(),
                non_recursive: *recursive == Recursive::Disabled,
                create_mountpoint: *create,
                read_only_non_recursive: *recursive == Recursive::Writable,
                read_only_force_recursive: *recursive == Recursive::Readonly,
            },
            ..base("bind", path)
        },
        MountSource::Tmpfs { size, mode, options, .. } => Mount {
            tmpfs_options: TmpfsOptions {
                size_bytes: *size,
                mode: *mode,
                options: options.iter().map(|option| option.splitn(2, '=').map(str::to_owned).collect()).collect(),
            },
            ..base("tmpfs", "")
        },
        MountSource::Scratch { name, memory, size, subpath } => Mount {
            volume_options: VolumeOptions { subpath: subpath.clone().unwrap_or_default(), ..VolumeOptions::default() },
            tmpfs_options: TmpfsOptions { size_bytes: *size, ..TmpfsOptions::default() },
            ..base(if *memory { "scratch-memory" } else { "scratch" }, name)
        },
        MountSource::Image { image, subpath, .. } => Mount {
            image_options: ImageOptions { subpath: subpath.clone().unwrap_or_default() },
            ..base("image", image)
        },
        MountSource::VolumesOf { container } => base("volumes-from", container),
    }
}

/// Returns whether a mount can only be expressed with `--mount`, not with `-v`. Docker lists such mounts under
/// `Mounts` instead of `Binds`.
pub fn needs_long_syntax(mount: &model::Mount) -> bool {
    match &mount.source {
        MountSource::Bind { create, .. } => !create,
        MountSource::Volume { subpath, spec, .. } => {
            // Ignore the labels and driver options of a Compose volume, because Compose attaches them to every mount of
            // the volume.
            let from_compose = spec.labels.keys().any(|key| key.starts_with("com.docker."));
            subpath.is_some() || !(from_compose || spec.labels.is_empty() && spec.is_plain())
        }
        MountSource::Image { .. } | MountSource::Scratch { .. } => true,
        MountSource::Tmpfs { long_syntax, .. } => *long_syntax,
        MountSource::VolumesOf { .. } => false,
    }
}

/// Returns the non-default options of a bind or volume mount in `-v` syntax.
pub fn short_options(mount: &model::Mount) -> String {
    let mut parts: Vec<String> = mount.read_only.then(|| "ro".to_owned()).into_iter().collect();
    match &mount.source {
        MountSource::Bind { propagation, recursive, relabel, .. } => {
            parts.extend(relabel.map(|relabel| relabel.as_str().to_owned()));
            parts.extend((*recursive == Recursive::Disabled).then(|| "bind".to_owned()));
            let propagation = (*propagation != Propagation::Rprivate).then(|| propagation.as_str().to_owned());
            parts.extend(propagation);
        }
        MountSource::Volume { no_copy: true, .. } => parts.push("nocopy".into()),
        _ => {}
    }
    parts.join(",")
}
