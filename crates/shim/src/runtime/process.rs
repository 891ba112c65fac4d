//! Builds the OCI process specification for an exec.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};

use model::shim::{ExecRequest, IdMap, IdRange};
use model::user::ExecUser;
use oci_spec::runtime::{Capabilities, Capability, LinuxCapabilitiesBuilder, LinuxIdMapping, Process};
use runtime::rootfs::Rootfs;
use runtime::user_database;
use serde::Deserialize;

use crate::error::{Result, ShimError};

/// The base settings for every exec in a container.
#[derive(Default)]
pub struct ExecTemplate {
    /// The agent's `config.json`, without the shim's changes.
    pub config: PathBuf,
    /// The container's root file system in the shim's mount namespace, without the container's mounts.
    pub rootfs: PathBuf,
    /// The supplementary groups that every user of the container has.
    pub group_add: Vec<u32>,
    /// Whether the `TERM` in `config` belongs to the terminal of the init process.
    pub implicit_term: bool,
    /// The contents of `config`. The first exec reads them, so other containers do not spend memory on them.
    pub parsed: OnceCell<ExecConfig>,
}

/// The parts of `config.json` that an exec needs. They do not change while the container runs.
#[derive(Deserialize)]
pub struct ExecConfig {
    process: Process,
    linux: Isolation,
}

/// The user IDs in a container's user namespace.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Isolation {
    pub uid_mappings: Option<Vec<LinuxIdMapping>>,
}

impl Isolation {
    /// Maps the container UID `uid` to the host UID.
    pub fn host_uid(&self, uid: u32) -> Option<u32> {
        let ranges = self.uid_mappings.as_ref();
        let range = |range: &LinuxIdMapping| IdRange {
            container: range.container_id(),
            host: range.host_id(),
            count: range.size(),
        };
        let Some(ranges) = ranges.filter(|ranges| !ranges.is_empty()) else { return Some(uid) };
        IdMap { uids: ranges.iter().map(range).collect(), gids: Vec::new() }.uid(uid)
    }
}

/// A process to start in a running container.
pub struct ExecPlan<'a> {
    pub isolation: &'a Isolation,
    /// The container's root file system, including its mounts.
    pub root: Rootfs,
    /// The container's process specification, with the request's overrides applied.
    pub process: Process,
}

impl ExecTemplate {
    /// Applies `request` to the configuration of the container whose init process has the PID `init`.
    ///
    /// # Errors
    /// Fails if a user or a capability is unknown, or the container has exited.
    pub fn plan(&self, init: i32, request: &ExecRequest) -> Result<ExecPlan<'_>> {
        let config = self.load()?;
        let root = Rootfs::open(Path::new(&format!("/proc/{init}/root")))?;
        let process = exec_process(config.process.clone(), request, &root, self)?;
        Ok(ExecPlan { isolation: &config.linux, root, process })
    }

    fn load(&self) -> Result<&ExecConfig> {
        if let Some(config) = self.parsed.get() {
            return Ok(config);
        }
        let bytes = std::fs::read(&self.config).map_err(ShimError::io("read", &self.config))?;
        let config =
            serde_json::from_slice(&bytes).map_err(|source| ShimError::Json { path: self.config.clone(), source })?;
        Ok(self.parsed.get_or_init(|| config))
    }

    /// Resolves the user `name`. As in Docker, the files of the root file system decide, even if mounts cover them. The
    /// `mounted` view supplies the names that those files lack.
    fn resolve_user(&self, name: &str, mounted: &Rootfs) -> Result<ExecUser> {
        let own = user_database::read(&Rootfs::open(&self.rootfs)?)?.resolve(name);
        own.or_else(|_| Ok(user_database::read(mounted)?.resolve(name)?))
    }

    /// Returns the container's environment `env` with the changes of `request`. A terminal implies `TERM=xterm`.
    fn environment(&self, mut env: Vec<String>, request: &ExecRequest) -> Vec<String> {
        let is_term = |entry: &String| entry.starts_with("TERM=");
        env.retain(|entry| !(self.implicit_term && is_term(entry)));
        if request.terminal && !env.iter().any(is_term) {
            env.push("TERM=xterm".into());
        }
        for entry in &request.env {
            let name = entry.split_once('=').map_or(entry.as_str(), |(name, _)| name);
            env.retain(|old| old.split_once('=').map_or(old.as_str(), |(old, _)| old) != name);
            env.extend(entry.contains('=').then(|| entry.clone()));
        }
        env
    }
}

fn exec_process(
    mut process: Process,
    request: &ExecRequest,
    root: &Rootfs,
    template: &ExecTemplate,
) -> Result<Process> {
    let mut env = template.environment(process.env().clone().unwrap_or_default(), request);
    let user = process.user_mut();
    let mut gids = user.additional_gids().clone().unwrap_or_default();

    // If the request names no user, reuse the container's numeric IDs, even if its passwd file has changed.
    if let Some(requested) = request.user.as_ref().filter(|user| !user.is_empty()) {
        let resolved = template.resolve_user(requested, root)?;
        user.set_uid(resolved.uid).set_gid(resolved.gid);
        gids = [resolved.additional_gids.as_slice(), &template.group_add].concat();
    }

    gids.extend(&request.additional_gids);
    gids.sort_unstable();
    gids.dedup();
    user.set_additional_gids(Some(gids));
    user_database::ensure_home(&mut env, user.uid(), root);

    let limits = requested_capabilities(request)?;
    if let Some(set) = limits {
        let built = LinuxCapabilitiesBuilder::default()
            .bounding(set.clone())
            .effective(set.clone())
            .permitted(set)
            // Clear these sets instead of inheriting the daemon's (CVE-2022-29162).
            .inheritable(Capabilities::new())
            .ambient(Capabilities::new())
            .build()
            .map_err(|error| ShimError::Runtime { action: "exec in", message: error.to_string() })?;
        process.set_capabilities(Some(built));
    }

    process.set_args(Some(request.args.clone())).set_env(Some(env)).set_terminal(Some(request.terminal));
    if let Some(cwd) = request.cwd.as_ref().filter(|cwd| !cwd.is_empty()) {
        if !cwd.starts_with('/') {
            let source = std::io::Error::other("it must be an absolute path");
            return Err(ShimError::WorkingDirectory { path: cwd.clone(), source });
        }
        process.set_cwd(PathBuf::from(cwd));
    }

    if request.no_new_privileges.is_some() {
        process.set_no_new_privileges(request.no_new_privileges.filter(|requested| *requested));
    }
    Ok(process)
}

fn requested_capabilities(request: &ExecRequest) -> Result<Option<Capabilities>> {
    if request.privileged {
        return Ok(Some(runtime::permitted_capabilities()));
    }
    let Some(names) = &request.capabilities else { return Ok(None) };
    let parse = |name: &String| capability(name).ok_or_else(|| ShimError::Capability(name.clone()));
    names.iter().map(parse).collect::<Result<Capabilities>>().map(Some)
}

fn capability(name: &str) -> Option<Capability> {
    serde_json::from_value(serde_json::Value::String(name.to_owned())).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn configuration_is_read_once_and_execs_do_not_affect_each_other() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let process = json!({"cwd": "/", "user": {"uid": 0, "gid": 0}, "env": ["HOME=/home"]});
        std::fs::write(&file, json!({"process": process, "linux": {}}).to_string()).unwrap();
        let template = ExecTemplate { config: file.path().into(), ..ExecTemplate::default() };
        let environment = |env: &[&str]| {
            let request = serde_json::from_value(json!({"args": ["true"], "env": env})).unwrap();
            template.plan(std::process::id().cast_signed(), &request).unwrap().process.env().clone().unwrap()
        };
        assert_eq!(environment(&["A=1"]), ["HOME=/home", "A=1"]);
        drop(file);
        assert_eq!(environment(&[]), ["HOME=/home"]);
    }

    #[test]
    fn empty_user_and_directory_select_those_of_the_container() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let process = json!({"cwd": "/tmp", "user": {"uid": 1000, "gid": 1000}, "env": ["HOME=/home"]});
        std::fs::write(&file, json!({"process": process, "linux": {}}).to_string()).unwrap();
        let template = ExecTemplate { config: file.path().into(), ..ExecTemplate::default() };

        let request = serde_json::from_value(json!({"args": ["true"], "user": "", "cwd": ""})).unwrap();
        let process = template.plan(std::process::id().cast_signed(), &request).unwrap().process;

        assert_eq!(process.user().uid(), 1000);
        assert_eq!(process.cwd().to_str(), Some("/tmp"));
    }
}
