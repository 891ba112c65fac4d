//! Prepares all mounts of one container on the host.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{DirBuilderExt, chown};
use std::path::{Path, PathBuf};

use model::api_socket::requested_access;
use model::shim::API_SOCKET_FILE;
use model::user::UserDatabase;
use model::{Assignments, FileTarget, Propagation, SecretData, TemplateContext};
use rustix::fs::Mode;
use template::Budget;

use super::context::{MountContext, bind, relabel_shared};
use super::etc_files::{self, EtcFileInput};
use super::secrets::{SecretPayloads, fix_ownership, unpack_directory, write_payload};
use super::{fs_group, relabel, scratch, spec_mounts, templated, user_database};
use crate::bundle::{MountPoint, selinux};
use crate::paths::Paths;
use crate::record::ContainerRecord;
use crate::{Error, Result};

/// Prepares all mounts of a container.
///
/// # Errors
/// Fails if a mount source is missing, a user is unknown, or no manager has sent a secret or config.
pub fn prepare_all(
    record: &ContainerRecord,
    names: &EtcFileInput,
    context: &MountContext<'_>,
) -> Result<Vec<MountPoint>> {
    let mut points = etc_file_mounts(record, names, context)?;
    points.extend(secrets(record, context)?);
    points.extend(configs(record, context)?);
    label(record, names, &points)?;
    points.splice(ETC_FILE_COUNT..ETC_FILE_COUNT, declared_mounts(record, context)?);

    // A user's mount overrides a generated `/etc` file with the same target.
    let targets: Vec<_> = record.spec.mounts.iter().map(|mount| mount.target.clone()).collect();
    let mut index = 0;
    points.retain(|point| {
        index += 1;
        index > ETC_FILE_COUNT || !targets.contains(&point.target)
    });
    Ok(points)
}

/// Prepares only the mounts whose contents outlive a run: the `/etc` files of the last run, volumes and bind mounts.
///
/// # Errors
/// Fails if a mount source is missing.
pub fn prepare_persistent(record: &ContainerRecord, context: &MountContext<'_>) -> Result<Vec<MountPoint>> {
    let declared = declared_mounts(record, context)?;
    let dir = context.paths.files(record.id);
    let etc_file = |name| bind(&format!("/etc/{name}"), dir.join(name), record.spec.read_only, Propagation::Rprivate);
    let mut points = ["hosts", "hostname", "resolv.conf"].map(etc_file).to_vec();
    points.retain(|file| {
        file.source.exists() && !declared.iter().any(|own| Path::new(&file.target).starts_with(&own.target))
    });
    points.extend(declared.into_iter().filter(|point| point.kind == "bind"));
    Ok(points)
}

/// Prepares the mounts that the spec and the image declare.
fn declared_mounts(record: &ContainerRecord, context: &MountContext<'_>) -> Result<Vec<MountPoint>> {
    let mounts = &record.spec.mounts;
    let mut points = Vec::new();
    for (index, mount) in mounts.iter().enumerate() {
        if !context.for_run(record) && scratch::is_absent(mount, context) {
            continue;
        }

        if requested_access(mount, &context.paths.host_socket()).is_none() {
            points.push(spec_mounts::prepare_mount(record, index, mount, context)?);
        } else if context.for_run(record) {
            // The shim creates this socket for each run.
            let socket = context.paths.bundle(record.id).join(API_SOCKET_FILE);
            points.push(bind(&mount.target, socket, mount.read_only, Propagation::Rprivate));
        }
    }

    for volume in &record.volumes {
        if !mounts.iter().any(|mount| mount.target == volume.target) {
            let source = context.volumes.source(&volume.name, context.consumer)?;
            relabel_shared(record, &source, context)?;
            points.push(bind(&volume.target, source, false, Propagation::Rprivate));
        }
    }
    Ok(points)
}

/// Labels the generated files, secrets and configs, so that a container confined by SELinux can read them.
fn label(record: &ContainerRecord, names: &EtcFileInput, own: &[MountPoint]) -> Result<()> {
    let Some(labels) = relabel::labels(record) else { return Ok(()) };
    let shared = selinux::shared_label(&labels.mount);
    for (index, point) in own.iter().enumerate() {
        // With a shared network, the `/etc` files also belong to another container.
        let is_shared = index < ETC_FILE_COUNT && names.shared_dir.is_some();
        relabel::set(&point.source, if is_shared { &shared } else { &labels.mount })?;
    }
    Ok(())
}

/// The number of generated `/etc` files: `hosts`, `hostname` and `resolv.conf`.
const ETC_FILE_COUNT: usize = 3;

fn etc_file_mounts(
    record: &ContainerRecord,
    names: &EtcFileInput,
    context: &MountContext<'_>,
) -> Result<Vec<MountPoint>> {
    if let Some(dir) = &names.shared_dir {
        let shared = |name| bind(&format!("/etc/{name}"), dir.join(name), record.spec.read_only, Propagation::Rprivate);
        return Ok(["hosts", "hostname", "resolv.conf"].map(shared).to_vec());
    }

    write_etc_files(context.paths, record, names, context.to_host_ids((0, 0))?)
}

/// Writes a container's `hosts`, `hostname` and `resolv.conf` with the given owner, and returns their mounts.
///
/// # Errors
/// Fails if a file cannot be written.
pub fn write_etc_files(
    paths: &Paths,
    record: &ContainerRecord,
    names: &EtcFileInput,
    (uid, gid): (u32, u32),
) -> Result<Vec<MountPoint>> {
    let dir = paths.files(record.id);
    fs::DirBuilder::new().recursive(true).mode(0o755).create(&dir).map_err(Error::io("create", &dir))?;
    let files = etc_files::start_run(paths, record, names)?;
    let write = |(name, content): (&str, String)| {
        let path = dir.join(name);
        // Write in place, because a restarting container may still have the file open.
        fs::write(&path, content).map_err(Error::io("write", &path))?;
        rustix::fs::chmod(&path, Mode::from_raw_mode(0o644)).map_err(Error::io("set the mode of", &path))?;
        chown(&path, Some(uid), Some(gid)).map_err(Error::io("set the owner of", &path))?;
        Ok(bind(&format!("/etc/{name}"), path, record.spec.read_only, Propagation::Rprivate))
    };
    files.into_iter().map(write).collect()
}

/// Resolves the owner of a secret or config file to a host UID and GID.
fn owner(target: &FileTarget, context: &MountContext<'_>) -> Result<(u32, u32)> {
    let or_root = |text: &str| if text.is_empty() { "0".to_owned() } else { text.to_owned() };
    let spec = format!("{}:{}", or_root(&target.uid), or_root(&target.gid));
    // Numeric IDs resolve without reading the container's user database.
    let user = match UserDatabase::default().resolve(&spec) {
        Ok(user) => user,
        Err(_) => user_database(context.root)?.resolve(&spec)?,
    };
    context.to_host_ids((user.uid, user.gid))
}

/// Stores the secret and config payloads of a new container. They are readable only by root until the container starts
/// and their owners are known.
///
/// # Errors
/// Fails if a file cannot be written.
pub fn store_payloads(paths: &Paths, record: &ContainerRecord, contents: &SecretPayloads) -> Result<()> {
    let keep = |dir: &Path, index: usize, content: &[u8], target: &FileTarget| {
        let target = FileTarget { mode: 0o400, ..target.clone() };
        write_payload(dir, &index.to_string(), content, &target, (0, 0)).map(drop)
    };
    let dir = paths.memory_files(record.id);
    for (index, (file, content)) in record.spec.secrets.iter().zip(&contents.secrets).enumerate() {
        keep(&dir, index, content.reveal(), &file.file)?;
    }

    let dir = paths.files(record.id).join("configs");
    for (index, (file, content)) in record.spec.configs.iter().zip(&contents.configs).enumerate() {
        keep(&dir, index, content, &file.file)?;
    }
    Ok(())
}

/// Returns the payload of the container's secret at `index`, if a manager has sent it.
fn secret_content<'a>(record: &ContainerRecord, index: usize, contents: &'a Assignments) -> Option<&'a [u8]> {
    let id = record.spec.secrets.get(index)?.id?;
    contents.secrets.get(&id).map(SecretData::reveal)
}

fn config_content<'a>(record: &ContainerRecord, index: usize, contents: &'a Assignments) -> Option<&'a [u8]> {
    let id = record.spec.configs.get(index)?.id?;
    contents.configs.get(&id).map(|data| data.as_slice())
}

/// Renders a templated secret or config for the container.
fn render_template(
    kind: &'static str,
    name: &str,
    text: &[u8],
    record: &ContainerRecord,
    context: &MountContext<'_>,
    budget: &mut Budget,
) -> Result<Vec<u8>> {
    let contents = context.contents;
    let task = record.task.and_then(|task| contents.tasks.get(&task.task));
    let service = task.and_then(|task| contents.endpoints.get(&task.service));
    let names = match task {
        Some(task) => TemplateContext::new(task, service, context.hostname, context.architecture),
        None => TemplateContext { node_architecture: context.architecture.into(), ..TemplateContext::default() },
    };
    let secret = |index| secret_content(record, index, contents);
    let config = |index| config_content(record, index, contents);
    let spec = &record.spec;

    templated::render(
        kind,
        name,
        text,
        &templated::RenderContext { spec, names: &names, secret: &secret, config: &config },
        budget,
    )
}

/// Returns the directory and file name for the container's secret at `index`. The directory is on a tmpfs.
fn secret_location(paths: &Paths, record: &ContainerRecord, index: usize) -> (PathBuf, String) {
    (paths.memory_files(record.id), index.to_string())
}

/// Returns the directory and file name for the container's config at `index`. Templated configs are stored on the
/// tmpfs, because they may include secrets.
fn config_location(paths: &Paths, record: &ContainerRecord, index: usize) -> (PathBuf, String) {
    match record.spec.configs.get(index).is_some_and(|file| file.template) {
        true => (paths.memory_files(record.id), format!("config-{index}")),
        false => (paths.files(record.id).join("configs"), index.to_string()),
    }
}

/// Returns whether the files for all of a container's secrets and configs still exist from an earlier run.
pub fn payloads_exist(paths: &Paths, record: &ContainerRecord) -> bool {
    let exists = |(dir, name): (PathBuf, String)| dir.join(name).exists();
    (0..record.spec.secrets.len()).all(|index| exists(secret_location(paths, record, index)))
        && (0..record.spec.configs.len()).all(|index| exists(config_location(paths, record, index)))
}

/// Returns the values of the secrets that set variables, by variable. [`prepare_all`] must have written them.
///
/// # Errors
/// Fails if a file cannot be read.
pub fn secret_variables<'a>(paths: &Paths, record: &'a ContainerRecord) -> Result<BTreeMap<&'a str, SecretData>> {
    let mut values = BTreeMap::new();
    for (index, secret) in record.spec.secrets.iter().enumerate() {
        let Some(variable) = secret.variable() else { continue };
        let (dir, name) = secret_location(paths, record, index);
        let path = dir.join(name);
        values.insert(variable, SecretData::new(fs::read(&path).map_err(Error::io("read", &path))?));
    }
    Ok(values)
}

/// Writes all secrets to the tmpfs, and returns the mounts of those that are files or directories.
fn secrets(record: &ContainerRecord, context: &MountContext<'_>) -> Result<Vec<MountPoint>> {
    let mut budget = Budget::new(templated::RENDERED_MAX);
    let prepare_one = |(index, file): (usize, &model::SecretFile)| {
        let (dir, name) = secret_location(context.paths, record, index);
        let target = fs_group::file_target(&record.spec, &file.file);
        let mut path = match secret_content(record, index, context.contents) {
            Some(content) if file.template => {
                let content = render_template("secret", &file.secret, content, record, context, &mut budget)?;
                write_payload(&dir, &name, &content, &target, owner(&target, context)?)?
            }
            Some(content) => write_payload(&dir, &name, content, &target, owner(&target, context)?)?,
            // The file from an earlier run is still on the tmpfs, so no manager is needed.
            None if dir.join(&name).exists() => fix_ownership(&dir.join(&name), &target, owner(&target, context)?)?,
            None => return Err(Error::PayloadMissing { kind: "secret", name: file.secret.clone() }),
        };

        if file.is_directory() {
            let directory = unpack_directory(&path, |ids| context.to_host_ids(ids))?;
            path = fix_ownership(&directory, &target, owner(&target, context)?)?;
        }
        Ok(file.variable().is_none().then(|| bind(&file.file.path, path, true, Propagation::Rprivate)))
    };
    record.spec.secrets.iter().enumerate().map(prepare_one).filter_map(Result::transpose).collect()
}

fn configs(record: &ContainerRecord, context: &MountContext<'_>) -> Result<Vec<MountPoint>> {
    let mut budget = Budget::new(templated::RENDERED_MAX);
    let prepare_one = |(index, file): (usize, &model::ConfigFile)| {
        let (dir, name) = config_location(context.paths, record, index);
        let target = fs_group::file_target(&record.spec, &file.file);
        let path = match config_content(record, index, context.contents) {
            Some(content) if file.template => {
                let content = render_template("config", &file.config, content, record, context, &mut budget)?;
                write_payload(&dir, &name, &content, &target, owner(&target, context)?)?
            }
            Some(content) => write_payload(&dir, &name, content, &target, owner(&target, context)?)?,
            None if dir.join(&name).exists() => fix_ownership(&dir.join(&name), &target, owner(&target, context)?)?,
            None => return Err(Error::PayloadMissing { kind: "config", name: file.config.clone() }),
        };
        Ok(bind(&file.file.path, path, true, Propagation::Rprivate))
    };
    record.spec.configs.iter().enumerate().map(prepare_one).collect()
}
