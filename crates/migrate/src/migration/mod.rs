//! The phases of a migration.

pub mod recovery;

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use sys::fs::Durability;
use volume::exact::Writers;

use crate::document::{Container, Disks, Inventory, name, text};
use crate::engine::Engine;
use crate::error::{Error, Result, if_found};
use crate::journal::{Journal, Phase, VolumeCopy};
use crate::lock::Lock;
use crate::plan::{Facts, Handover, Member, Plan};
use crate::tree::TreeCopy;
use crate::{Reporter, ownership, prepare, stacks, survey, switch};

/// How long after their start the containers are checked.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The extension of a link next to Orca's socket, through which the journal is found while the daemon is down.
const ROOT_LINK: &str = "migration";

/// The migration of this host. Only one process can have it open.
pub struct Migration {
    docker: Engine,
    orca: Engine,
    /// Orca's data directory.
    root: PathBuf,
    journal: Journal,
    _lock: Lock,
}

/// A migration that lacks only the final pass.
pub struct Prepared {
    copies: Vec<TreeCopy>,
    members: Vec<Member>,
    handovers: Vec<Handover>,
}

impl Migration {
    /// Connects to the sockets of both daemons, and reads how far an earlier attempt got.
    /// If Orca's daemon is recovering that attempt, calls `on_wait` and waits.
    ///
    /// # Errors
    /// Fails if a daemon cannot be reached, or if another migration is running.
    pub async fn open(docker: PathBuf, orca: PathBuf, on_wait: impl FnOnce()) -> Result<Self> {
        let docker = sys::path::absolute(&docker).map_err(|error| Error::file("find", &docker, error))?;
        let docker = Engine { name: "Docker", socket: docker };
        let orca = Engine { name: "Orca", socket: orca };
        let root = match orca.get("/info").await {
            Ok(info) => PathBuf::from(text(&info["DockerRootDir"])),
            Err(error) => orca.socket.with_extension(ROOT_LINK).read_link().map_err(|_| error)?,
        };
        check_docker(&docker, &root).await?;

        let lock = Lock::for_command(&root, on_wait).await?;
        Ok(Self { docker, orca, journal: Journal::read(&root)?, root, _lock: lock })
    }

    /// Returns the current phase.
    pub fn phase(&self) -> Phase {
        self.journal.phase
    }

    /// Works out what would move. Changes nothing.
    ///
    /// # Errors
    /// Fails if a daemon cannot be queried.
    pub async fn plan(&self) -> Result<Plan> {
        let docker = survey::inventory(&self.docker).await?;
        let orca = survey::inventory(&self.orca).await?;
        let disks = survey::disks(&docker, &orca)?;
        let mut plan = Plan::new(&Facts { docker: &docker, orca: &orca, disks: &disks, copied: &self.journal.images });
        plan.blockers.extend(ownership::overwritten(&plan, &orca, &self.journal));
        plan.blockers.extend(ownership::check_files(&docker, &orca, &plan.members()));
        self.add_stacks(&mut plan, &docker).await?;
        Ok(plan)
    }

    /// Works out what a repeat in [`Phase::Done`] does: it only writes the stack files. Changes nothing.
    ///
    /// # Errors
    /// Fails if a daemon cannot be queried.
    pub async fn plan_repeat(&self) -> Result<Plan> {
        let docker = survey::inventory(&self.docker).await?;
        let orca = survey::inventory(&self.orca).await?;
        let facts = Facts { docker: &docker, orca: &orca, disks: &Disks::default(), copied: &self.journal.images };

        let mut plan = Plan::default();
        plan.blockers.extend(ownership::duplicates(&docker, &orca, &self.journal.members));
        plan.notes.extend(ownership::outdated(&docker, &self.journal));
        plan.images = Plan::new(&facts).images;
        plan.images.iter_mut().for_each(|image| image.tags.clear());
        self.add_stacks(&mut plan, &docker).await?;
        plan.images.retain(|image| !image.tags.is_empty());
        Ok(plan)
    }

    /// Applies [`plan_repeat`](Self::plan_repeat), with the directory `stacks`.
    ///
    /// # Errors
    /// Fails if a file cannot be written, or if a daemon cannot be reached.
    pub async fn repeat(&mut self, plan: &Plan, stacks: &Path, reporter: &dyn Reporter) -> Result<()> {
        write_files(plan, stacks, reporter)?;
        self.copy_images(plan, reporter).await
    }

    async fn add_stacks(&self, plan: &mut Plan, docker: &Inventory) -> Result<()> {
        if docker.info["Swarm"]["ControlAvailable"] == true {
            stacks::add(plan, &survey::swarm(&self.docker).await?);
        } else if docker.info["Swarm"]["LocalNodeState"] == "active" {
            plan.notes.push("To get the swarm's stack files, run this command on one of its managers.".into());
        }
        Ok(())
    }

    /// Writes the swarm's files to the directory `stacks`, and copies everything else to Orca. Docker is only read.
    ///
    /// # Errors
    /// Fails if the plan has blockers or becomes outdated, or if something cannot be copied.
    pub async fn prepare(&mut self, plan: &Plan, stacks: &Path, reporter: &dyn Reporter) -> Result<Prepared> {
        self.check_current(plan).await?;
        write_files(plan, stacks, reporter)?;
        switch::clear(&self.orca, &Journal::default(), reporter).await?;
        self.copy_images(plan, reporter).await?;
        self.check_current(plan).await?;

        let mut prepared = Prepared { copies: Vec::new(), members: Vec::new(), handovers: plan.handovers.clone() };
        for volume in &plan.volumes {
            if let Some(source) = &volume.source {
                self.journal.volumes.insert(name(&volume.request).to_owned(), VolumeCopy::new(source, volume.is_live));
                self.journal.save(&self.root, Phase::Copying)?;
            }
            prepared.copies.extend(prepare::volume(&self.orca, volume, reporter).await?);
        }
        for network in &plan.networks {
            if if_found(self.orca.get(&format!("/networks/{}", name(network))).await)?
                .is_none_or(|it| name(&it) != name(network))
            {
                self.orca.post("/networks/create", network).await?;
            }
        }
        self.create_containers(plan, &mut prepared, reporter).await?;

        // The first copies may be hours old by now.
        prepared.copies.iter_mut().try_for_each(|copy| prepare::update(copy, Writers::Running, reporter))?;
        self.check_current(plan).await?;
        Ok(prepared)
    }

    async fn check_current(&self, plan: &Plan) -> Result<()> {
        let docker = survey::inventory(&self.docker).await?;
        let orca = survey::inventory(&self.orca).await?;
        let disks = Disks { free: u64::MAX, ..Disks::default() };
        let now = Plan::new(&Facts { docker: &docker, orca: &orca, disks: &disks, copied: &self.journal.images });

        refuse(&ownership::overwritten(&now, &orca, &self.journal))?;
        refuse(&ownership::check_files(&docker, &orca, &now.members()))?;
        if now.needs_restart {
            return Err(Error::Precondition("Orca's default network overlaps a network of Docker; nothing was stopped, so restart Orca with a free subnet in --bip and repeat the command".into()));
        }
        if self.phase() == Phase::Copying && now.blockers.is_empty() && now.is_equivalent(plan) {
            return Ok(());
        }
        Err(Error::Precondition(
            "containers or volumes have changed since the plan was made; nothing was stopped, so repeat the command"
                .into(),
        ))
    }

    async fn copy_images(&mut self, plan: &Plan, reporter: &dyn Reporter) -> Result<()> {
        for image in &plan.images {
            let is_needed = plan.containers.iter().any(|it| it.image == image.id);
            match prepare::image(&self.docker, &self.orca, image, reporter).await {
                Ok(id) => drop(self.journal.images.insert(image.id.clone(), id)),
                Err(error @ Error::Request { .. }) if !is_needed => {
                    reporter.warn(&format!("image {} stays in Docker: {error}", image.title));
                }
                Err(error) => return Err(error),
            }
            let phase = self.phase();
            self.journal.save(&self.root, phase)?;
        }
        Ok(())
    }

    async fn create_containers(&self, plan: &Plan, prepared: &mut Prepared, reporter: &dyn Reporter) -> Result<()> {
        for container in &plan.containers {
            let image = self.journal.images.get(&container.image).unwrap_or(&container.image);
            match prepare::container(&self.orca, container, image, reporter).await {
                Ok(copy) => prepared.copies.extend(copy),
                // Old containers often refer to networks and paths that no longer exist.
                Err(error @ Error::Request { .. }) if !container.member.is_up() => {
                    reporter.warn(&format!("stopped container {} was not copied: {error}", container.member.name));
                }
                Err(error) => return Err(error),
            }
            prepared.members.push(container.member.clone());
        }
        Ok(())
    }

    /// Stops Docker's containers, completes the copies, and starts the containers in Orca.
    ///
    /// # Errors
    /// Switches back if a step fails, unless a container has run in Orca and may have accepted writes.
    pub async fn switch(&mut self, prepared: Prepared, reporter: &dyn Reporter) -> Result<()> {
        self.journal.members = prepared.members;
        self.journal.handovers = prepared.handovers;
        self.record_starts().await?;
        self.allow_recovery();
        self.journal.reserve(&self.root)?;

        let link = self.orca.socket.with_extension(ROOT_LINK);
        let linked = sys::fs::remove_synced(&link).and_then(|()| std::os::unix::fs::symlink(&self.root, &link));
        linked.map_err(|error| Error::file("create", &link, error))?;
        self.journal.save(&self.root, Phase::Stopped)?;

        let Err(cause) = self.try_switch(prepared.copies, reporter).await else { return self.finish().await };
        if self.has_run().await {
            self.leave_to_user(reporter).await;
            return Err(Error::Incomplete(Box::new(cause)));
        }
        Err(match self.revert(reporter).await {
            Ok(()) => Error::Reverted(Box::new(cause)),
            Err(revert) => Error::NotReverted { cause: Box::new(cause), revert: Box::new(revert) },
        })
    }

    async fn record_starts(&mut self) -> Result<()> {
        for member in &self.journal.members {
            let container = Container(self.docker.inspect(&member.name).await?);
            self.journal.starts.insert(member.name.clone(), container.started_at().to_owned());
        }
        Ok(())
    }

    /// Returns whether a moved container may have run in Orca.
    async fn has_run(&self) -> bool {
        match survey::inventory(&self.orca).await {
            Ok(orca) => ownership::has_run(&orca, &self.journal.members),
            Err(_) => !self.journal.switched_at.is_zero(),
        }
    }

    /// Returns whether Orca may have writes that Docker lacks. Only the user may then decide to switch back.
    pub async fn may_have_writes(&self) -> bool {
        !self.journal.switched_at.is_zero() || self.has_run().await
    }

    async fn try_switch(&mut self, mut copies: Vec<TreeCopy>, reporter: &dyn Reporter) -> Result<()> {
        let members = &self.journal.members;
        switch::allow_restarts(&self.docker, members, false).await?;
        switch::stop(&self.docker, members, reporter).await?;
        // A restart policy may have started a container once more.
        self.record_starts().await?;

        copies.iter_mut().try_for_each(|copy| prepare::update(copy, Writers::Stopped, reporter))?;
        for handover in &self.journal.handovers {
            switch::hand_over(&self.docker, &self.orca, handover, &self.journal.members).await?;
        }

        // Up to here, a failure is reverted even if Orca's daemon cannot say that nothing has run.
        switch::check_stopped(&self.docker, &self.journal.members).await?;
        self.orca.get("/version").await?;

        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        self.journal.switched_at = now;
        self.journal.release_volumes(now);
        self.journal.save(&self.root, Phase::Starting)?;
        self.start(reporter).await
    }

    async fn start(&self, reporter: &dyn Reporter) -> Result<()> {
        let mut errors = Vec::new();
        for level in self.journal.members.chunk_by(|a, b| a.level == b.level) {
            errors.extend(switch::start(&self.orca, level, reporter).await.iter().map(Error::to_string));
            // Once the switch cannot be reverted, one failure must not keep the other containers down.
            if !errors.is_empty() && !self.has_run().await {
                break;
            }
        }
        refuse(&errors)
    }

    /// Returns what has changed in Docker since the final pass. If anything has, the migration must start over.
    ///
    /// # Errors
    /// Fails if both daemons may have new data, or if one cannot be queried.
    pub async fn outdated(&self) -> Result<Vec<String>> {
        let changes = ownership::outdated(&survey::inventory(&self.docker).await?, &self.journal);
        if changes.is_empty() {
            return Ok(changes);
        }

        let orca = survey::inventory(&self.orca).await?;
        if ownership::has_run(&orca, &self.journal.members) || ownership::has_writes(&orca, &self.journal) {
            return Err(Error::Diverged(changes));
        }
        Ok(changes)
    }

    /// Completes a migration that was interrupted in [`Phase::Starting`].
    ///
    /// # Errors
    /// Fails if a container does not start. Does not switch back, because the others may have run for a long time.
    pub async fn resume(&mut self, reporter: &dyn Reporter) -> Result<()> {
        // The confirmation may have taken a long time.
        refuse(&self.outdated().await?)?;
        self.allow_recovery();
        self.save_or_warn(reporter);

        if let Err(error) = self.start_remaining(reporter).await {
            self.leave_to_user(reporter).await;
            return Err(error);
        }
        self.finish().await
    }

    async fn start_remaining(&self, reporter: &dyn Reporter) -> Result<()> {
        switch::check_stopped(&self.docker, &self.journal.members).await?;
        self.start(reporter).await
    }

    async fn finish(&mut self) -> Result<()> {
        self.journal.save(&self.root, Phase::Done)?;
        tokio::time::sleep(SETTLE_TIME).await;
        switch::check_stopped(&self.docker, &self.journal.members).await?;

        let mut failed = Vec::new();
        for member in self.journal.members.iter().filter(|it| it.is_up()) {
            let details = self.orca.inspect(&member.name).await?;
            if matches!(text(&details["State"]["Status"]), "exited" | "restarting") && details["State"]["ExitCode"] != 0
            {
                failed.push(member.name.clone());
            }
        }
        if failed.is_empty() { Ok(()) } else { Err(Error::Exited(failed)) }
    }

    /// Works out what [`undo`](Self::undo) would do, and which writes Docker would lack. Changes nothing.
    ///
    /// # Errors
    /// Fails if a daemon cannot be queried.
    pub async fn plan_undo(&self) -> Result<Plan> {
        let Journal { members, handovers, .. } = &self.journal;
        let has_moved = self.may_have_writes().await;
        let mut plan = Plan::default();
        let orca = match survey::inventory(&self.orca).await {
            Err(Error::Connection { .. }) if !has_moved => {
                plan.notes
                    .push("Orca's daemon is down. Containers that you started there by hand may still run.".into());
                Inventory::default()
            }
            result => result?,
        };

        for container in &orca.containers {
            let title = container.name();
            if switch::is_successor(container, members) {
                plan.row(
                    "Container",
                    title,
                    "remove from Orca, with the files that it wrote outside its mounts".into(),
                );
            } else if let Some(network) = handovers.iter().map(|it| name(&it.network)).find(|it| container.is_on(it)) {
                plan.blockers
                    .push(format!("Docker needs network {network} back: disconnect Orca's container {title}."));
            }
        }

        for member in members.iter().filter(|it| it.is_up()) {
            plan.row("Container", &member.name, "start in Docker".into());
            if has_moved && self.docker.inspect(&member.name).await?.is_null() {
                plan.blockers.push(format!("Docker no longer has container {}: create it again.", member.name));
            }
        }

        let docker = survey::inventory(&self.docker).await?;
        plan.blockers.extend(ownership::check_files(&docker, &orca, members));
        plan.blockers.extend(ownership::lost_subnets(&docker, &orca, &self.journal));
        if has_moved {
            plan.blockers.extend(ownership::taken_ports(&docker, &orca, members));
            ownership::check_volumes(&mut plan, &docker, &orca, &self.journal);
        }
        Ok(plan)
    }

    /// Removes the moved containers from Orca, and then starts Docker's with the data that they had.
    ///
    /// # Errors
    /// Fails if a step fails. Nothing starts in Docker while it may run in Orca.
    pub async fn undo(&mut self, reporter: &dyn Reporter) -> Result<()> {
        // The confirmation may have taken a long time.
        refuse(&self.plan_undo().await?.blockers)?;
        self.allow_recovery();

        if self.has_run().await {
            let orca = survey::inventory(&self.orca).await?;
            self.journal.discarded =
                ownership::started(&orca, &self.journal.members).map(|it| it.id().to_owned()).collect();

            // If a container was started by hand on an unfinished copy, any file in it may be new.
            self.journal.release_volumes(Duration::ZERO);
            self.journal.switched_at = UNIX_EPOCH.elapsed().unwrap_or_default();
            self.journal.save(&self.root, Phase::Stopped)?;
        } else if self.phase() == Phase::Stopped {
            self.save_or_warn(reporter);
        }
        self.revert(reporter).await
    }

    async fn revert(&mut self, reporter: &dyn Reporter) -> Result<()> {
        if matches!(self.phase(), Phase::Starting | Phase::Done) {
            self.journal.save(&self.root, Phase::Stopped)?;
        }

        let Journal { members, handovers, switched_at, .. } = &self.journal;
        match switch::clear(&self.orca, &self.journal, reporter).await {
            // Orca's containers have never run, so no restart policy starts them.
            Err(error) if switched_at.is_zero() => reporter.warn(&error.to_string()),
            result => result?,
        }

        if let Err(error) = switch::finish_stops(&self.docker, &self.journal, reporter).await {
            reporter.warn(&error.to_string());
        }

        // One failure must not keep the other containers down.
        let mut errors = Vec::new();
        for handover in handovers {
            errors.extend(switch::hand_back(&self.docker, handover).await.err());
        }
        errors.extend(switch::allow_restarts(&self.docker, members, true).await.err());
        let is_restored = errors.is_empty();
        for level in members.chunk_by(|a, b| a.level == b.level) {
            errors.extend(switch::start(&self.docker, level, reporter).await);
        }

        if is_restored && errors.iter().all(|error| matches!(error, Error::Request { status: 404, .. })) {
            errors.iter().for_each(|error| reporter.warn(&error.to_string()));
            self.journal.release_volumes(UNIX_EPOCH.elapsed().unwrap_or_default());
            // The containers are back, and a repeat leaves them alone.
            if let Err(error) = self.journal.reset(&self.root) {
                reporter.warn(&error.to_string());
            }
            return Ok(());
        }

        let mut messages: Vec<_> = errors.iter().map(Error::to_string).collect();
        messages.dedup();
        refuse(&messages)
    }
}

/// Fails unless `docker` answers, and is not Orca's daemon with the data directory `root`.
async fn check_docker(docker: &Engine, root: &Path) -> Result<()> {
    if Path::new(text(&docker.get("/info").await?["DockerRootDir"])) == root {
        let socket = docker.socket.display();
        return Err(Error::Precondition(format!("{socket} leads to Orca; name Docker's socket with --from")));
    }
    Ok(())
}

/// Fails if there are any `problems`.
fn refuse(problems: &[String]) -> Result<()> {
    if problems.is_empty() { Ok(()) } else { Err(Error::Precondition(problems.join("\n"))) }
}

/// Writes the stack files for root only, because they have the services' environment. Keeps files that exist.
fn write_files(plan: &Plan, directory: &Path, reporter: &dyn Reporter) -> Result<()> {
    for (file, content) in &plan.files {
        let path = directory.join(file);
        if std::fs::read(&path).is_ok_and(|old| old != *content) {
            reporter.warn(&format!("{} exists with other content, and is kept", path.display()));
            continue;
        }

        let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
        let written = created.and_then(|()| sys::fs::write_atomic(&path, content, 0o600, Durability::Synced));
        written.map_err(|error| Error::file("write", &path, error))?;
        reporter.done(&format!("File {}", path.display()), "Written");
    }
    Ok(())
}
