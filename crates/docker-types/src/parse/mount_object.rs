//! Converts the `Mount` object of containers and services. Pure.

use model::{MountSource, Propagation, Recursive, VolumeSpec, is_tmpfs_option};

use super::fields::non_zero;
use super::mounts::{checked_target, volume_by_name};
use super::value_error::{ValueError, invalid};
use crate::types::{BindOptions, Mount, TmpfsOptions, VolumeOptions};

/// Converts a mount to the model.
///
/// # Errors
/// Fails if the type is unsupported, a path is not absolute, or an option belongs to another type.
pub fn mount(mount: Mount) -> Result<model::Mount, ValueError> {
    let field = format!("mount config for type {:?}", mount.kind);
    convert(mount).map_err(invalid(&field))
}

fn convert(mount: Mount) -> Result<model::Mount, ValueError> {
    if matches!(mount.kind.as_str(), "scratch" | "scratch-memory") {
        return scratch(mount);
    }

    let options = [
        ("bind", "BindOptions", mount.bind_options != BindOptions::default()),
        ("volume", "VolumeOptions", mount.volume_options != VolumeOptions::default()),
        ("tmpfs", "TmpfsOptions", mount.tmpfs_options != TmpfsOptions::default()),
        ("image", "ImageOptions", !mount.image_options.subpath.is_empty()),
    ];
    if let Some((_, field, _)) = options.iter().find(|(kind, _, is_set)| *is_set && *kind != mount.kind) {
        return Err(format!("field {field} must not be specified").into());
    }

    let source = match mount.kind.as_str() {
        "bind" | "image" if mount.source.is_empty() => return Err("field Source must not be empty".into()),
        "tmpfs" if !mount.source.is_empty() => return Err("field Source must not be specified".into()),
        "bind" => bind(mount.source, &mount.bind_options)?,
        "volume" => volume(non_zero(mount.source), mount.volume_options)?,
        "tmpfs" => tmpfs(&mount.tmpfs_options)?,
        "image" => MountSource::Image { image: mount.source, id: None, subpath: non_zero(mount.image_options.subpath) },
        "cluster" => return Err("cluster volumes require CSI plugins, which Orca does not support".into()),
        _ => return Err("mount type unknown: expected bind, volume, tmpfs or image".into()),
    };
    Ok(model::Mount { target: checked_target(&mount.target)?, read_only: mount.read_only, source })
}

/// Converts Orca's own mount types. They use only Docker's fields, so that every client can write them back.
fn scratch(mut mount: Mount) -> Result<model::Mount, ValueError> {
    let source = MountSource::Scratch {
        name: non_zero(mount.source).ok_or("field Source must not be empty")?,
        memory: mount.kind == "scratch-memory",
        size: mount.tmpfs_options.size_bytes.take().and_then(non_zero),
        subpath: non_zero(std::mem::take(&mut mount.volume_options.subpath)),
    };

    if mount.bind_options != BindOptions::default()
        || mount.volume_options != VolumeOptions::default()
        || mount.tmpfs_options != TmpfsOptions::default()
        || !mount.image_options.subpath.is_empty()
    {
        return Err("the only options are volume-subpath and tmpfs-size".into());
    }
    Ok(model::Mount { target: checked_target(&mount.target)?, read_only: mount.read_only, source })
}

fn bind(path: String, options: &BindOptions) -> Result<MountSource, ValueError> {
    // A service's template is validated after expansion.
    if !path.starts_with('/') && !path.starts_with("{{") {
        return Err(format!("invalid mount path: '{path}' mount path must be absolute").into());
    }

    let propagation = match options.propagation.as_str() {
        "" => Propagation::default(),
        name => Propagation::from_name(name).ok_or_else(|| format!("invalid propagation mode: {name}"))?,
    };
    let recursive = match (options.non_recursive, options.read_only_non_recursive, options.read_only_force_recursive) {
        (_, true, true) => return Err("ReadOnlyNonRecursive conflicts with ReadOnlyForceRecursive".into()),
        (true, ..) => Recursive::Disabled,
        (_, true, _) => Recursive::Writable,
        (.., true) => Recursive::Readonly,
        _ => Recursive::Enabled,
    };
    Ok(MountSource::Bind { path, create: options.create_mountpoint, propagation, recursive, relabel: None })
}

fn volume(name: Option<String>, options: VolumeOptions) -> Result<MountSource, ValueError> {
    let driver = options.driver_config.unwrap_or_default();
    let plugin = model::parse_volume_driver(&driver.name)?;
    volume_by_name(name.as_deref())?;
    let spec =
        VolumeSpec { labels: options.labels, driver: plugin, driver_opts: driver.options, ..VolumeSpec::default() };
    Ok(MountSource::Volume { name, no_copy: options.no_copy, subpath: non_zero(options.subpath), spec })
}

fn tmpfs(given: &TmpfsOptions) -> Result<MountSource, ValueError> {
    let options: Vec<String> = given.options.iter().map(|option| option.join("=")).collect();
    // `SizeBytes` cannot hold the relative size that a stack file may give.
    let is_relative_size = |option: &str| {
        let percent = option.strip_prefix("size=").and_then(|size| size.strip_suffix('%'));
        percent.is_some_and(|percent| percent.parse::<u32>().is_ok())
    };
    if let Some(option) = options.iter().find(|option| !is_tmpfs_option(option) && !is_relative_size(option)) {
        return Err(format!("tmpfs option {option:?} is not supported").into());
    }
    let size = given.size_bytes.and_then(non_zero);
    let mode = given.mode.and_then(non_zero);
    Ok(MountSource::Tmpfs { size, mode, options, long_syntax: true })
}
