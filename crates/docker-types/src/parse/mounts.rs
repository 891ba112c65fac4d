//! Parsers for `--mount`, `-v`, `--tmpfs` and `--volumes-from`. Pure.

use std::path::Path;

use model::{Mount, MountSource, Propagation, Recursive, Relabel, VolumeSpec, is_tmpfs_option};

use super::ValueError;
use super::values::bytes;

/// Parses a `-v` value: `NAME:/path[:ro]`, `/host:/path`, `./relative:/path` or `/anonymous`.
pub fn volume(value: &str, working_directory: &Path) -> Result<Mount, ValueError> {
    let parts: Vec<&str> = value.split(':').collect();
    let (source, target, options) = match parts[..] {
        [target] => (None, target, ""),
        [source, target] => (Some(source), target, ""),
        [source, target, options] => (Some(source), target, options),
        _ => return Err("expected [SOURCE:]TARGET[:OPTIONS]".into()),
    };

    let source = match source {
        Some(path) if path.starts_with(['/', '.', '~']) => bind(absolute(working_directory, path)?),
        name => volume_by_name(name)?,
    };
    let mut mount = Mount { target: checked_target(target)?, read_only: false, source };
    for option in options.split(',').filter(|option| !option.is_empty()) {
        apply_volume_option(&mut mount, option)?;
    }
    Ok(mount)
}

pub(crate) fn checked_target(target: &str) -> Result<String, ValueError> {
    if !target.starts_with('/') {
        return Err(format!("the target {target:?} must be an absolute path").into());
    }
    if target.trim_end_matches('/').is_empty() {
        return Err("the target must not be the root directory (/)".into());
    }
    Ok(target.into())
}

/// Resolves a host path against the client's working directory, without reading the file system. An empty directory
/// means that the client has none.
pub fn absolute(working_directory: &Path, path: &str) -> Result<String, ValueError> {
    if path.starts_with('/') {
        return Ok(path.to_owned());
    }
    if working_directory.as_os_str().is_empty() {
        return Err("the working directory no longer exists: use an absolute path".into());
    }
    Ok(model::clean_container_path(working_directory.join(path).to_str().ok_or("the path is not UTF-8")?))
}

fn bind(path: String) -> MountSource {
    MountSource::Bind {
        path,
        create: true,
        propagation: Propagation::Rprivate,
        recursive: Recursive::Enabled,
        relabel: None,
    }
}

pub(crate) fn volume_by_name(name: Option<&str>) -> Result<MountSource, ValueError> {
    // Skip validation if the name contains a service template, which is validated after expansion. Outside a service,
    // such a name is later rejected as invalid.
    if let Some(name) = name.filter(|name| !name.contains("{{")) {
        model::check_object_name("volume", name).map_err(|error| error.to_string())?;
    }
    let name = name.map(Into::into);
    Ok(MountSource::Volume { name, no_copy: false, subpath: None, spec: VolumeSpec::default() })
}

fn apply_volume_option(mount: &mut Mount, option: &str) -> Result<(), ValueError> {
    let unsupported = || Err(format!("mount option {option:?} is not supported").into());
    match (option, &mut mount.source) {
        ("ro" | "readonly", _) => mount.read_only = true,
        ("rw", _) => mount.read_only = false,
        // Ignore these hints for Docker Desktop's file sharing. On Linux, every mount is consistent.
        ("consistent" | "cached" | "delegated" | "default", _) => {}
        ("nocopy", MountSource::Volume { no_copy, .. }) => *no_copy = true,
        // Ignore relabeling for volumes, because Orca already gives a volume the SELinux label of its containers when
        // it creates the volume.
        ("z" | "Z", MountSource::Volume { .. }) => {}
        ("z", MountSource::Bind { relabel, .. }) => *relabel = Some(Relabel::Shared),
        ("Z", MountSource::Bind { relabel, .. }) => *relabel = Some(Relabel::Private),
        ("rbind", MountSource::Bind { recursive, .. }) => *recursive = Recursive::Enabled,
        ("bind", MountSource::Bind { recursive, .. }) => *recursive = Recursive::Disabled,
        (name, MountSource::Bind { propagation: value, .. }) => match Propagation::from_name(name) {
            Some(found) => *value = found,
            None => return unsupported(),
        },
        _ => return unsupported(),
    }
    Ok(())
}

/// Parses a `--tmpfs` value such as `/run:size=64m,mode=1777,exec`.
pub fn tmpfs(value: &str) -> Result<Mount, ValueError> {
    let (target, options) = value.split_once(':').unwrap_or((value, ""));
    let target = checked_target(target)?;
    let mut size = None;
    let mut mode = None;
    let mut read_only = false;
    let mut extra = Vec::new();
    for option in options.split(',').filter(|option| !option.is_empty()) {
        match option.split_once('=').unwrap_or((option, "")) {
            ("size", text) if text.ends_with('%') => extra.push(option.to_owned()),
            ("size", text) => size = Some(bytes(text)?),
            ("mode", digits) => mode = Some(octal(digits)?),
            ("ro", "") => read_only = true,
            ("rw", "") => read_only = false,
            _ if is_tmpfs_option(option) => extra.push(option.to_owned()),
            (name, _) => return Err(format!("tmpfs option {name:?} is not supported").into()),
        }
    }
    Ok(Mount { target, read_only, source: MountSource::Tmpfs { size, mode, options: extra, long_syntax: false } })
}

pub(super) fn octal(digits: &str) -> Result<u32, ValueError> {
    let mode = u32::from_str_radix(digits, 8).ok().filter(|mode| *mode <= 0o7777);
    mode.ok_or_else(|| format!("mode {digits:?} is not octal").into())
}

/// Parses a `--volumes-from` value: `CONTAINER[:ro|rw]`.
pub fn volumes_from(value: &str) -> Result<Mount, ValueError> {
    let (container, read_only) = match value.rsplit_once(':') {
        None => (value, false),
        Some((container, "ro")) => (container, true),
        Some((container, "rw" | "z" | "Z")) => (container, false),
        Some((_, other)) => return Err(format!("invalid mode {other:?}: expected ro or rw").into()),
    };
    if container.is_empty() {
        return Err("expected CONTAINER[:ro|rw]".into());
    }
    let source = MountSource::VolumesOf { container: container.to_owned() };
    Ok(Mount { target: String::new(), read_only, source })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::{mount, mount_flag};

    #[test]
    fn parses_volume_flag() {
        let here = Path::new("/work");
        let bind = volume("./data:/data:ro,z,rslave,cached", here).unwrap();
        assert!(bind.read_only);
        let MountSource::Bind { path, propagation, relabel, .. } = bind.source else { panic!() };
        assert_eq!((path.as_str(), propagation, relabel), ("/work/data", Propagation::Rslave, Some(Relabel::Shared)));
        assert!(matches!(volume("data:/data", here).unwrap().source, MountSource::Volume { name: Some(_), .. }));
        assert!(matches!(volume("/data", here).unwrap().source, MountSource::Volume { name: None, .. }));
        for bad in ["a:b", "a:/b:z:c", "a:/", "a:/b:zz", "-x:/b", "a:/b:rshared"] {
            assert!(volume(bad, here).is_err(), "{bad}");
        }
    }

    #[test]
    fn parses_mount_flag() {
        let here = Path::new("/work");
        let parse = |text: &str| mount_flag(text, here).and_then(mount);
        let bind = parse("type=bind,src=sub,dst=/b,ro,bind-recursive=readonly,bind-propagation=rshared").unwrap();
        assert!(bind.read_only);
        assert!(bind.target == "/b");

        let MountSource::Bind { path, create, recursive, propagation, .. } = bind.source else { panic!() };
        assert_eq!((path.as_str(), create), ("/work/sub", false));
        assert_eq!((recursive, propagation), (Recursive::Readonly, Propagation::Rshared));
        let volume = parse(r#"source=vol,target=/v,volume-nocopy,volume-label=a=b,volume-subpath=x,volume-opt=type=tmpfs,"volume-opt=o=size=1m,mode=700""#).unwrap();
        let MountSource::Volume { name, no_copy, subpath, spec } = volume.source else { panic!() };
        assert_eq!((name.as_deref(), no_copy, subpath.as_deref()), (Some("vol"), true, Some("x")));
        assert_eq!((spec.labels["a"].as_str(), spec.driver_opts["o"].as_str()), ("b", "size=1m,mode=700"));

        let tmpfs = parse("type=tmpfs,target=/t,tmpfs-size=1m,tmpfs-mode=700,readonly=false").unwrap();
        assert_eq!(
            tmpfs.source,
            MountSource::Tmpfs { size: Some(1 << 20), mode: Some(0o700), options: Vec::new(), long_syntax: true }
        );

        let image = parse("type=image,source=busybox,target=/i,image-subpath=etc").unwrap();
        assert!(matches!(image.source, MountSource::Image { subpath: Some(_), .. }));
        for bad in [
            "type=bind,target=/x",
            "type=bind,source=/x",
            "type=image,target=/x",
            "type=tmpfs,source=/x,target=/y",
            "type=tmpfs,target=/x,volume-nocopy",
            "type=npipe,source=a,target=/b",
            "type=else,source=a,target=/b",
            "target=relative",
            "target=/x,color=red",
            "target=/x,color",
            "target=/x,volume-driver=vieux/sshfs",
            "target=/x,readonly=maybe",
            "type=bind,source=/a,target=/b,bind-recursive=some",
            "\"target=/x",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn parses_tmpfs_and_volumes_from() {
        let mount = tmpfs("/run:size=64m,mode=755,exec,uid=7,nr_inodes=1k,ro").unwrap();
        let MountSource::Tmpfs { size, mode, options, .. } = mount.source else { panic!() };
        assert_eq!((size, mode, mount.read_only), (Some(64 << 20), Some(0o755), true));
        assert_eq!(options, ["exec", "uid=7", "nr_inodes=1k"]);
        for bad in ["run", "/run:color", "/run:mode=9", "/run:uid=me", "/run:size=x"] {
            assert!(tmpfs(bad).is_err(), "{bad}");
        }
        assert!(volumes_from("box:ro").unwrap().read_only);
        assert!(volumes_from("box:zz").is_err());
        assert!(volumes_from("").is_err());
    }
}
