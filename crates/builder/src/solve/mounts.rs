//! The mounts of a `RUN` instruction (`--mount`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use agent::Error;
use agent::offload::blocking;
use image::store::Lease;
use model::{ConfigFile, FileTarget, MountSource, Propagation, SecretData, SecretFile};

use super::builder::Builder;
use super::error::{BuildError, Result};
use super::sources::Source;
use super::ssh::AgentSocket;
use super::stage::absolute;
use super::state::StageState;
use crate::dockerfile::{CACHE_NAMESPACE, Expander, FromSource, Graph, Mount, MountKind, Run, Sharing};
use crate::layer::KeyWriter;

/// Directory in which `RUN` heredocs that start with `#!` are mounted as executables.
pub const SCRIPTS_DIR: &str = "/dev/pipes";
/// Directory with the values of secret environment variables, one file per variable.
const SECRET_ENV_DIR: &str = "/dev/variables";
/// Path of the helper that sets the secret environment variables and then runs the command. The file name cannot clash
/// with a variable name.
const ENV_HELPER: &str = "/dev/variables/.orca";

/// The parsed mounts and heredoc scripts of a `RUN` instruction.
#[derive(Clone)]
pub struct RunMounts {
    mounts: Vec<(Mount, String)>,
    scripts: Vec<(String, String)>,
}

impl RunMounts {
    /// Returns the IDs of the caches with `sharing=locked`. The set is sorted, so every `RUN` locks them in the same
    /// order and cannot deadlock with another.
    fn locked_cache_ids(&self) -> BTreeSet<String> {
        let id = |(mount, target): &(Mount, String)| match &mount.kind {
            MountKind::Cache { id, sharing: Sharing::Locked, .. } => Some(id.as_ref().unwrap_or(target).clone()),
            _ => None,
        };
        self.mounts.iter().filter_map(id).collect()
    }
}

/// The prepared mounts of a `RUN` container, and the resources that they hold.
#[derive(Default)]
pub struct PreparedMounts {
    pub mounts: Vec<model::Mount>,
    pub secrets: Vec<SecretFile>,
    pub secret_data: Vec<SecretData>,
    pub configs: Vec<ConfigFile>,
    pub config_data: Vec<Vec<u8>>,
    /// Names of the secret environment variables. Their values are passed in files, because a container's environment
    /// is stored on disk.
    variables: Vec<String>,
    /// Environment variables to set on the container.
    pub env: BTreeMap<String, String>,
    /// The mount points, which are excluded from the layer.
    pub targets: Vec<Vec<u8>>,
    /// Whether the cache mounts may hold nothing from earlier builds.
    no_cache: bool,
    /// The cache mount directories, by cache ID.
    caches: BTreeMap<String, PathBuf>,
    /// Leases that protect the cache directories from garbage collection.
    leases: Vec<Lease>,
    /// Locks on the caches that this `RUN` uses exclusively.
    locks: Vec<tokio::sync::OwnedMutexGuard<()>>,
    /// Sockets that forward to the client's SSH agents.
    agents: Vec<AgentSocket>,
}

impl PreparedMounts {
    /// Returns the command line, prefixed with [`ENV_HELPER`] if any environment variables come from secrets.
    pub fn command(&self, args: &[String]) -> Vec<String> {
        if self.variables.is_empty() {
            return args.to_vec();
        }
        let given = self.variables.iter().map(|name| format!("{name}={SECRET_ENV_DIR}/{name}"));
        let prefix = [ENV_HELPER.to_owned(), "env".to_owned()].into_iter().chain(given).chain(["--".to_owned()]);
        prefix.chain(args.iter().cloned()).collect()
    }
}

impl Builder {
    /// Parses the mounts of a `RUN` instruction.
    pub(super) fn parse_mounts(&self, state: &StageState, run: &Run) -> Result<RunMounts> {
        let lookup = |name: &str| state.scope.value(&state.config.config, name);
        let expander = Expander::new(&lookup, self.file.directives.escape);
        let mut mounts = Vec::<(Mount, String)>::new();
        for text in &run.mounts {
            let mut mount = Mount::parse(text, &expander).map_err(BuildError::invalid)?;
            let target = match (&mount.target, &mount.kind) {
                (Some(target), _) => absolute(state, target),
                (None, MountKind::Secret { id, .. }) => {
                    format!("/run/secrets/{}", id.rsplit('/').next().unwrap_or_default())
                }
                (None, MountKind::Ssh { .. }) => format!("/run/buildkit/ssh_agent.{}", mounts.len()),
                (None, _) => absolute(state, "."),
            };

            let target = target.trim_end_matches('/').to_owned();
            if target.is_empty() {
                return Err(BuildError::invalid("invalid mount target \"/\": it would hide the whole image"));
            }

            if let MountKind::Cache { id, mode, uid, gid, .. } = &mut mount.kind {
                *id = Some(self.cache_id(id.as_ref().unwrap_or(&target), (*mode, *uid, *gid)));
            }

            // A later mount hides an earlier one. A secret may also set a variable, so it stays.
            mounts.retain(|(earlier, path)| *path != target || matches!(earlier.kind, MountKind::Secret { .. }));
            mounts.push((mount, target));
        }

        let own = run.heredocs.iter().filter(|own| own.content.starts_with("#!"));
        let scripts = own.map(|own| (format!("{SCRIPTS_DIR}/{}", own.name), own.content.clone())).collect();
        Ok(RunMounts { mounts, scripts })
    }

    /// Returns the ID under which the node stores a cache mount. As in BuildKit, each owner and mode has a separate
    /// cache, because a step could not write to the files of another user.
    fn cache_id(&self, name: &str, permissions: (u32, u32, u32)) -> String {
        let mut id = match permissions {
            (0o755, 0, 0) => name.to_owned(),
            (mode, uid, gid) => format!("{name},mode={mode:o},uid={uid},gid={gid}"),
        };
        if let Some(namespace) = self.start.args.get(CACHE_NAMESPACE) {
            id = format!("{namespace}/{id}");
        }

        match &self.confinement {
            Some(stack) => stack.cache_id(&id),
            None => id,
        }
    }

    /// Adds the mounts to a cache key. Client files are hashed by content, and stages and images by their layers. With
    /// `by_content`, stages are hashed by the mounted files instead. As in Docker, secrets and cache contents are
    /// excluded, but a cache's initial source is included.
    ///
    /// On return, all stages that the mounts depend on are built. This must happen before locking caches, which those
    /// stages may also need.
    pub(super) async fn hash_mounts(
        self: &Arc<Builder>,
        mounts: &RunMounts,
        mut key: KeyWriter,
        by_content: bool,
    ) -> Result<KeyWriter> {
        for (mount, target) in &mounts.mounts {
            key.field(target).field(kind(&mount.kind));
            let (MountKind::Bind { from, source: path, .. }
            | MountKind::Cache { from: from @ Some(_), source: path, .. }) = &mount.kind
            else {
                continue;
            };

            let source = self.source(from.as_deref()).await?;
            match &source {
                Source::Layers(state) if !(by_content && self.is_stage(from.as_deref())) => {
                    key.field(path).list(state.chain().map(|chain| chain.to_string()));
                }
                _ => {
                    let selection = self.select_mount_path(&source, path).await?;
                    key = self.hash_selection(&source, selection, key).await?;
                }
            }
        }
        Ok(key)
    }

    /// Returns whether any mount takes files from a stage.
    pub(super) fn has_stage_mounts(&self, mounts: &RunMounts) -> bool {
        mounts.mounts.iter().any(|(mount, _)| match &mount.kind {
            MountKind::Bind { from, .. } | MountKind::Cache { from, .. } => self.is_stage(from.as_deref()),
            _ => false,
        })
    }

    fn is_stage(&self, from: Option<&str>) -> bool {
        let source = from.map(|from| Graph::source(&self.file, &self.options, from));
        matches!(source, Some(Ok(FromSource::Stage(_))))
    }

    /// Prepares the mounts for a `RUN` container.
    pub(super) async fn prepare_mounts(
        self: &Arc<Builder>,
        mounts: RunMounts,
        no_cache: bool,
    ) -> Result<PreparedMounts> {
        let mut mounted = PreparedMounts { no_cache, ..PreparedMounts::default() };
        for id in mounts.locked_cache_ids() {
            mounted.locks.push(self.node.build_caches.get(id.clone()).lock_owned().await);
            self.persistent_cache_dir(id, &mut mounted).await?;
        }

        for (mount, target) in mounts.mounts {
            self.prepare_mount(mount, target, &mut mounted).await?;
        }

        for (path, content) in mounts.scripts {
            mounted.targets.push(path.trim_start_matches('/').as_bytes().to_vec());
            let file = FileTarget { path, uid: "0".to_owned(), gid: "0".to_owned(), mode: 0o755 };
            mounted.configs.push(ConfigFile { config: "script".to_owned(), id: None, template: false, file });
            mounted.config_data.push(content.into_bytes());
        }

        if !mounted.variables.is_empty() {
            let containers = self.node.containers.clone();
            let program = blocking("copying the orca binary", move || containers.init_binary()).await?;
            mounted.mounts.push(model::Mount {
                target: ENV_HELPER.to_owned(),
                read_only: true,
                source: bind(&program),
            });
        }
        Ok(mounted)
    }

    async fn prepare_mount(
        self: &Arc<Builder>,
        mount: Mount,
        target: String,
        mounted: &mut PreparedMounts,
    ) -> Result<()> {
        if !target.is_empty() {
            mounted.targets.push(target.trim_start_matches('/').as_bytes().to_vec());
        }

        match mount.kind {
            MountKind::Bind { from, source, writable } => {
                let tree = self.source(from.as_deref()).await?;
                let source = self.bind_source(&tree, &source, writable).await?;
                mounted.mounts.push(model::Mount { target, read_only: !writable, source });
            }
            MountKind::Cache { id, read_only, sharing, from, source, mode, uid, gid } => {
                let dir = self.cache_dir(id.unwrap_or_else(|| target.clone()), sharing, mounted).await?;
                let is_new = !dir.exists();
                if is_new {
                    self.create_cache_dir(&dir, from.as_deref(), &source, (mode, uid, gid)).await?;
                }
                mounted.mounts.push(model::Mount { target, read_only, source: bind(&dir) });
            }
            MountKind::Tmpfs { size, read_only } => {
                let options = vec!["exec".to_owned()];
                let source = MountSource::Tmpfs { size, mode: None, options, long_syntax: true };
                mounted.mounts.push(model::Mount { target, read_only, source });
            }
            MountKind::Secret { id, env, required, mode, uid, gid } => {
                let Some(data) = self.secret(&id).await? else {
                    return if required { Err(BuildError::invalid(format!("secret {id}: not found"))) } else { Ok(()) };
                };
                let mut files = Vec::new();
                if env.is_none() || mount.target.is_some() {
                    files.push(FileTarget { path: target, uid: uid.to_string(), gid: gid.to_string(), mode });
                }

                if let Some(name) = env {
                    let path = format!("{SECRET_ENV_DIR}/{name}");
                    let root = "0".to_owned();
                    files.push(FileTarget { path, uid: root.clone(), gid: root, mode: 0o444 });
                    mounted.variables.push(name);
                }

                for file in files {
                    mounted.secrets.push(SecretFile { secret: id.clone(), id: None, template: false, file });
                    mounted.secret_data.push(SecretData::new(data.clone()));
                }
            }
            MountKind::Ssh { id, required, mode, uid, gid } => {
                if !self.has_agent(&id).await? {
                    let reason = format!("no SSH agent {id:?} was given to the build: use --ssh {id}");
                    return if required { Err(BuildError::invalid(reason)) } else { Ok(()) };
                }
                let agent = self.forward_agent(&id, (mode, uid, gid))?;
                // As in BuildKit, `SSH_AUTH_SOCK` points to the first agent.
                if mounted.agents.is_empty() {
                    mounted.env.insert("SSH_AUTH_SOCK".to_owned(), target.clone());
                }
                mounted.mounts.push(model::Mount { target, read_only: false, source: bind(&agent.path) });
                mounted.agents.push(agent);
            }
        }
        Ok(())
    }

    /// Prepares a path of a source for a bind mount. Writes to a writable mount are discarded afterwards.
    async fn bind_source(self: &Arc<Builder>, tree: &Source, path: &str, writable: bool) -> Result<MountSource> {
        let (layer, is_file) = self.subtree(tree, path).await?;
        let state =
            StageState { layers: layer.into_iter().collect(), ..StageState::scratch(&self.options.platform, self.now) };
        let root = self.root(&state).await?;
        let image = image::Store::assemble(&state.config, &state.layers)?;
        let id = self.hold_image(image);
        let scratch = self.scratch.path().join(format!("bind-{}", agent::random::bits128()?));

        // An image mount must be a directory.
        if !writable && !is_file {
            return Ok(MountSource::Image { image: id.clone(), id: Some(id), subpath: None });
        }

        let path_on_host = if is_file { scratch.join("file") } else { scratch.clone() };
        let copy = path_on_host.clone();
        let copying = move || {
            std::fs::create_dir_all(&scratch).map_err(Error::io("create", &scratch))?;
            if !root.is_empty() {
                root.copy_tree("/", &scratch)?;
            }
            // The runtime resolves this path on the host.
            if std::fs::symlink_metadata(&copy).map_err(Error::io("inspect", &copy))?.is_symlink() {
                return Err(Error::io("mount", &copy)(rustix::io::Errno::LOOP));
            }
            Ok(())
        };

        blocking("preparing a mount", copying).await?;
        Ok(bind(&path_on_host))
    }

    /// Returns the directory of a cache mount. All mounts of one `RUN` with the same cache ID share the directory. If a
    /// private cache is in use elsewhere, this `RUN` gets a temporary directory instead.
    async fn cache_dir(&self, id: String, sharing: Sharing, mounted: &mut PreparedMounts) -> Result<PathBuf> {
        if let Some(dir) = mounted.caches.get(&id) {
            return Ok(dir.clone());
        }

        if sharing == Sharing::Private {
            let Ok(guard) = self.node.build_caches.get(id.clone()).try_lock_owned() else {
                let dir = self.scratch.path().join(format!("cache-{}", agent::random::bits128()?));
                mounted.caches.insert(id, dir.clone());
                return Ok(dir);
            };
            mounted.locks.push(guard);
        }
        self.persistent_cache_dir(id, mounted).await
    }

    /// Returns the directory of a cache that is shared between builds, and leases it for the duration of this `RUN`.
    async fn persistent_cache_dir(&self, id: String, mounted: &mut PreparedMounts) -> Result<PathBuf> {
        if mounted.no_cache && !self.clear_cache_mount(&id).await? {
            // The cache is in use, so this build gets an empty one of its own.
            let dir = self.scratch.path().join(format!("cache-{}", oci::Digest::sha256(id.as_bytes()).hex()));
            mounted.caches.insert(id, dir.clone());
            return Ok(dir);
        }

        let store = self.store.clone();
        let name = id.clone();
        let now = self.now;
        let (dir, lease) = blocking("looking up a cache mount", move || Ok(store.cache_mount(&name, now)?)).await?;
        mounted.leases.push(lease);
        mounted.caches.insert(id, dir.clone());
        Ok(dir)
    }

    async fn create_cache_dir(
        self: &Arc<Builder>,
        dir: &std::path::Path,
        from: Option<&str>,
        source: &str,
        (mode, uid, gid): (u32, u32, u32),
    ) -> Result<()> {
        let first = match from {
            None => None,
            Some(from) => {
                let tree = self.source(Some(from)).await?;
                let (layer, _) = self.subtree(&tree, source).await?;
                let layers = layer.into_iter().collect();
                Some(self.root(&StageState { layers, ..StageState::scratch(&self.options.platform, self.now) }).await?)
            }
        };

        let dir = dir.to_path_buf();
        let new = self.scratch.path().join(format!("cache-{}", agent::random::bits128()?));
        let created = blocking("creating a cache mount", move || {
            std::fs::create_dir_all(&new).map_err(Error::io("create", &new))?;
            if let Some(first) = first.filter(|first| !first.is_empty()) {
                let disk = std::fs::File::open(&new).map_err(Error::io("open", &new))?;
                first.copy_tree("/", &new)?;
                rustix::fs::syncfs(&disk).map_err(Error::io("sync", &new))?;
            }

            image::check_owner(uid, gid).map_err(Error::io("set the owner of", &new))?;
            std::os::unix::fs::chown(&new, Some(uid), Some(gid)).map_err(Error::io("set the owner of", &new))?;
            let mode = rustix::fs::Mode::from_raw_mode(mode);
            rustix::fs::chmod(&new, mode).map_err(Error::io("set the mode of", &new))?;
            if let Some(parent) = dir.parent() {
                std::fs::create_dir_all(parent).map_err(Error::io("create", parent))?;
            }

            // Rename so that creation is atomic even after a crash. Another build may have created the directory in the
            // meantime.
            match sys::fs::rename(&new, &dir) {
                Err(_) if dir.exists() => Ok(()),
                done => done.map_err(Error::io("create", &dir)),
            }
        });
        Ok(created.await?)
    }
}

fn bind(path: &std::path::Path) -> MountSource {
    MountSource::Bind {
        path: path.to_string_lossy().into_owned(),
        create: false,
        propagation: Propagation::Rprivate,
        recursive: model::Recursive::Enabled,
        relabel: None,
    }
}

fn kind(kind: &MountKind) -> &'static str {
    match kind {
        MountKind::Bind { .. } => "bind",
        MountKind::Cache { .. } => "cache",
        MountKind::Tmpfs { .. } => "tmpfs",
        MountKind::Secret { .. } => "secret",
        MountKind::Ssh { .. } => "ssh",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caches_are_locked_once_in_consistent_order() {
        let nothing = |_: &str| None;
        let expander = Expander::new(&nothing, '\\');
        let locked = |fields: &[&str]| {
            let mount = |field: &&str| {
                let mount = Mount::parse(&format!("type=cache,target=/c,{field}"), &expander).unwrap();
                (mount, "/c".to_owned())
            };
            RunMounts { mounts: fields.iter().map(mount).collect(), scripts: Vec::new() }.locked_cache_ids()
        };

        let both = locked(&["sharing=locked,id=a", "sharing=locked,id=b", "sharing=locked,id=a", "id=c"]);
        assert_eq!(both, locked(&["sharing=locked,id=b", "sharing=locked,id=a"]));
        assert_eq!(both.len(), 2);
        assert_eq!(locked(&["sharing=locked"]), locked(&["sharing=locked,id=/c"]));
    }
}
