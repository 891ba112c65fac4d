//! Parses `--mount` into Docker's `Mount` object. Pure.

use std::path::Path;

use model::Recursive;

use super::ValueError;
use super::mounts::{absolute, octal};
use super::values::bytes;
use crate::types::Mount;

/// Parses a value such as `type=bind,source=/host,target=/path,readonly`. Fields are quoted as in CSV.
///
/// # Errors
/// Fails if a field is unknown or malformed. [`mount`](super::mount) checks that the fields fit together.
pub fn mount_flag(value: &str, working_directory: &Path) -> Result<Mount, ValueError> {
    let mut mount = Mount { kind: "volume".into(), ..Mount::default() };
    for field in model::csv::fields(value).map_err(|error| error.to_string())? {
        let (key, value) = field.split_once('=').map_or((field.as_str(), None), |(key, value)| (key, Some(value)));
        set(&mut mount, &key.to_ascii_lowercase(), value)?;
    }

    if mount.target.is_empty() {
        return Err("target is required".into());
    }
    if mount.kind == "bind" && !mount.source.is_empty() {
        mount.source = absolute(working_directory, &mount.source)?;
    }
    Ok(mount)
}

fn set(mount: &mut Mount, key: &str, value: Option<&str>) -> Result<(), ValueError> {
    let text = || value.map(str::to_owned).ok_or_else(|| format!("invalid field {key:?} must be a key=value pair"));
    let pair = || text().map(|text| super::key_value(&text));
    let switch = || {
        let value = value.unwrap_or("true");
        model::parse_go_bool(value).ok_or_else(|| format!("invalid value for {key}: {value:?}"))
    };

    match key {
        "type" => mount.kind = text()?.to_ascii_lowercase(),
        "source" | "src" => mount.source = text()?,
        "target" | "dst" | "destination" => mount.target = text()?,
        "readonly" | "ro" => mount.read_only = switch()?,
        "consistency" => mount.consistency = text()?.to_ascii_lowercase(),
        "bind-propagation" => mount.bind_options.propagation = text()?.to_ascii_lowercase(),
        "bind-nonrecursive" => mount.bind_options.non_recursive = switch()?,
        "bind-recursive" => match Recursive::parse(&text()?).map_err(|error| error.to_string())? {
            Recursive::Enabled => {}
            Recursive::Disabled => mount.bind_options.non_recursive = true,
            Recursive::Writable => mount.bind_options.read_only_non_recursive = true,
            Recursive::Readonly => mount.bind_options.read_only_force_recursive = true,
        },
        "volume-nocopy" => mount.volume_options.no_copy = switch()?,
        "volume-subpath" => mount.volume_options.subpath = text()?,
        "volume-label" => mount.volume_options.labels.extend([pair()?]),
        "volume-driver" => mount.volume_options.driver_config.get_or_insert_default().name = text()?,
        "volume-opt" => mount.volume_options.driver_config.get_or_insert_default().options.extend([pair()?]),
        "image-subpath" => mount.image_options.subpath = text()?,
        "tmpfs-size" => mount.tmpfs_options.size_bytes = Some(bytes(&text()?)?),
        "tmpfs-mode" => mount.tmpfs_options.mode = Some(octal(&text()?)?),
        _ => return Err(format!("unexpected key {key:?} in \"{key}={}\"", text()?).into()),
    }
    Ok(())
}
