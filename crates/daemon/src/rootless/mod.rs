//! Runs the daemon of an ordinary user as root of a user namespace.
//!
//! - `ids`: chooses the subordinate IDs, and maps them
//! - `namespaces`: creates the namespaces, and finds those of an earlier daemon
//! - `run_dir`: removes the files of an earlier boot
//! - `error`: what a host may lack, each with its remedy

mod error;
mod ids;
mod namespaces;
mod run_dir;

use std::convert::Infallible;
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use agent::paths::Paths;
use model::Rootless;
use rustix::process::{getegid, geteuid};
use sys::userns;

pub use self::error::Problem;
use self::ids::Subordinates;
pub use self::namespaces::keeper_main;

/// Distinguishes the root that [`enter`] creates from that of the host or a container.
const ENTERED_VAR: &str = "ORCA_IN_USER_NAMESPACE";

/// The file in the run directory that a crashed daemon leaves behind.
const SERVING_MARKER: &str = "serving";

/// Returns the host's IDs of the user who runs this process, both before and after [`enter`]. `None` means root.
pub fn user() -> Option<Rootless> {
    if !geteuid().is_root() {
        return Some(Rootless { uid: geteuid().as_raw(), gid: getegid().as_raw() });
    }

    std::env::var_os(ENTERED_VAR)?;
    let uid = userns::outside(userns::uid_ranges(), 0).filter(|uid| *uid != 0)?;
    Some(Rootless { uid, gid: userns::outside(userns::gid_ranges(), 0)? })
}

/// Checks that `user` could start a daemon on `data_dir`. Changes no file.
///
/// # Errors
/// Returns the first thing that the host lacks.
pub fn check(user: Rootless, data_dir: &Path) -> Result<(), Problem> {
    namespaces::create_user(user, &Subordinates::choose(user, data_dir)?).map(drop)
}

/// Joins or creates the node's namespaces, and runs this process's command line again in them. The process must have
/// only one thread.
///
/// # Errors
/// Returns the first thing that the host lacks.
pub fn enter(user: Rootless, data_dir: &Path, run_dir: &Path) -> Result<Infallible, Problem> {
    let program = std::env::current_exe().map_err(Problem::io("find its own executable"))?;
    let working_dir = sys::path::working_dir();
    create_dir(run_dir)?;
    let run_dir = run_dir.canonicalize().map_err(Problem::file("resolve", run_dir))?;

    // Daemons that start together must get the same namespaces, because either may win the data directory.
    let lock_path = run_dir.join("namespace.lock");
    let lock = File::create(&lock_path).map_err(Problem::file("create", &lock_path))?;
    lock.lock().map_err(Problem::file("lock", &lock_path))?;

    namespaces::enter(&Paths::new(data_dir, &run_dir), || {
        let ids = Subordinates::choose(user, data_dir)?;
        let namespace = namespaces::create_user(user, &ids)?;
        create_dir(data_dir)?;
        ids.save(data_dir)?;
        Ok(namespace)
    })?;

    // setns(2) changes to the root directory. After `su`, the previous one may be closed to this user.
    let _ = working_dir.and_then(std::env::set_current_dir);

    // A new program has no cached facts about the old namespaces, and starts as it does after an upgrade.
    let mut args = std::env::args_os();
    let error = Command::new(&program).arg0(args.next().unwrap_or_default()).args(args).env(ENTERED_VAR, "1").exec();
    Err(Problem::file("run", &program)(error))
}

fn create_dir(path: &Path) -> Result<(), Problem> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(Problem::file("create", path))
}

/// Removes the label of the AppArmor profile that allows user namespaces, if root runs this process. Other programs'
/// container profiles accept signals only from `unconfined`. Call this before starting threads.
pub(crate) fn drop_unneeded_profile() {
    const LABEL: &str = "/proc/self/attr/apparmor/current";
    let label = fs::read_to_string(LABEL).unwrap_or_default();
    let is_ours = label.starts_with("orca-engine") && label.trim_end().ends_with("(unconfined)");

    if is_ours
        && user().is_none()
        && let Err(error) = fs::write(LABEL, "changeprofile unconfined")
    {
        tracing::warn!(%error, "failed to leave the AppArmor profile; containers' profiles may block signals");
    }
}

/// Gives the keeper its own systemd scope, so that it survives if the daemon's whole unit is killed.
pub(crate) fn protect_keeper(run_dir: &Path) {
    if user().is_some() {
        namespaces::keepers(run_dir).for_each(|pid| agent::move_to_scope("keeper", pid.cast_unsigned()));
    }
}

/// Records whether the daemon serves requests, for [`should_be_serving`].
pub(crate) fn set_serving(run_dir: &Path, is_serving: bool) {
    if user().is_some() {
        let marker = run_dir.join(SERVING_MARKER);
        let _ = if is_serving { fs::write(marker, "") } else { fs::remove_file(marker) };
    }
}

/// Returns whether the daemon at `run_dir` has started, and has not begun to shut down or upgrade.
pub fn should_be_serving(run_dir: &Path) -> bool {
    run_dir.join(SERVING_MARKER).exists()
}

/// Lets the namespaces end with this process. Call this when no container runs.
pub(crate) fn release(run_dir: &Path) {
    if user().is_some() {
        namespaces::stop_keeper(run_dir);
    }
}

/// After a reset, removes the record of the IDs, and the socket by which the CLI knows that the user has a daemon.
pub(crate) fn forget(data_dir: &Path, socket: &Path) {
    if user().is_some() {
        let _ = fs::remove_file(data_dir.join(ids::RECORD));
        let _ = fs::remove_file(socket);
    }
}
