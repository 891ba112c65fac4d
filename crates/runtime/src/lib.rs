//! Orca's OCI runtime: turns a configuration into a confined process.
//!
//! [`create()`] builds a container whose process waits at a [`Gate`], a [`Starter`] lets it run, and [`exec()`] adds
//! further processes. To read the steps in order, start at `run_init` in `create.rs`.
//!
//! The crate keeps no state and supervises nothing. Its caller must:
//! - have only one thread, because the new process allocates memory before it calls execve(2)
//! - run from a write-protected executable, which a container can reach as `/proc/self/exe` (CVE-2019-5736)
//! - create the cgroup first, and empty and remove it at the end, also after a failure
//! - reap each [`Child`], and run the `poststart` and `poststop` [`hooks`]

mod capabilities;
mod channel;
mod command;
mod config;
mod confine;
mod create;
mod descriptors;
mod error;
pub mod error_pipe;
mod exec;
mod file_kind;
mod filesystem;
mod fork;
mod gate;
pub mod hooks;
mod id_maps;
mod identity;
pub mod keyring;
mod labels;
pub mod mount;
pub mod mount_targets;
mod namespaces;
mod options;
mod procfs;
mod resources;
pub mod rootfs;
mod seccomp;
mod spawn;
mod stdio;
mod sysctls;
mod terminal;
pub mod user_database;

pub use capabilities::permitted_capabilities;
pub use confine::reset_signal_dispositions;
pub use create::create;
pub use descriptors::close_all_except;
pub use error::{Error, Result};
pub use error_pipe::{ErrorPipe, LaunchStatus};
pub use exec::{Target, exec};
pub use fork::exits_within;
pub use gate::{Gate, Starter};
pub use keyring::Keyring;
pub use mount::{BindSources, mount_options};
pub use options::{CreateOptions, ProcessOptions};
pub use seccomp::Filter;
pub use spawn::Child;
pub use stdio::{Stdio, chown_pipes};
