//! The final setup steps of a container's init process, which the shim performs instead of libcontainer.
//!
//! libcontainer would enter the working directory while the shim's descriptors are still open. The shim therefore
//! configures libcontainer to run the process as root in `/` without a seccomp filter, and [`confine`] applies the real
//! settings before the container counts as created.

use std::collections::HashMap;
use std::os::fd::RawFd;
use std::rc::Rc;

use libcontainer::workload::{Executor, ExecutorError, ExecutorSetEnvsError, ExecutorValidationError};
use oci_spec::runtime::{LinuxSeccomp, Process, Spec};
use serde::Deserialize;
use serde_json::{Value, json};

use super::command::{environment, execute, find};
use super::confine::{LaunchError, confine, launch_error, reenter_working_directory};
use super::descriptors::ShimDescriptors;
use super::rootfs_setup::RootfsSetup;
use super::seccomp::Filter;
use super::systemd_cgroups::SystemdCgroups;
use crate::error_pipe;

/// The settings of the init process that the shim applies instead of libcontainer.
pub struct InitProcess {
    pub(super) process: Process,
    /// The profile that is compiled to [`InitExecutor::filter`].
    pub(super) seccomp: Option<LinuxSeccomp>,
    setup: RootfsSetup,
    cgroups: SystemdCgroups,
}

impl InitProcess {
    /// Moves the init process's settings out of `config`. `setup` runs before they are applied, and `cgroups` are
    /// the files through which the process joins the cgroups that libcontainer skips.
    ///
    /// # Errors
    /// Fails if `process` or `linux.seccomp` is malformed.
    pub fn take(config: &mut Value, setup: RootfsSetup, cgroups: Vec<std::fs::File>) -> serde_json::Result<Self> {
        let process = Process::deserialize(&config["process"])?;
        let seccomp = config["linux"].as_object_mut().and_then(|linux| linux.remove("seccomp"));
        let seccomp = serde_json::from_value(seccomp.unwrap_or_default())?;
        if let Some(rest) = config["process"].as_object_mut() {
            // The environment always contains HOME. Without HOME, libcontainer calls getpwuid(3), which loads NSS
            // modules from the image.
            let env = environment(process.env().as_deref().unwrap_or_default());
            rest.insert("env".into(), env.iter().map(|(name, value)| format!("{name}={value}")).collect());
            rest.insert("cwd".into(), json!("/"));
            rest.insert("user".into(), json!({"uid": 0, "gid": 0}));
            rest.remove("capabilities");
        }

        let cgroups = SystemdCgroups::take(config, cgroups);
        Ok(Self { process, seccomp, setup, cgroups })
    }
}

/// The callbacks that libcontainer runs in the init process.
#[derive(Clone)]
pub struct InitExecutor {
    pub init_process: Rc<InitProcess>,
    pub(super) filter: Option<Rc<Filter>>,
    /// The descriptors inherited from the shim.
    pub inherited: Rc<ShimDescriptors>,
    /// The write end of the error pipe.
    pub error_pipe: RawFd,
}

impl InitExecutor {
    fn prepare(&self) -> Result<(), LaunchError> {
        let InitProcess { process, setup, cgroups, .. } = self.init_process.as_ref();
        cgroups.join().map_err(|error| launch_error("enter the container's cgroups", &error))?;
        setup.apply().map_err(|error| (error.class(), error.to_string()))?;
        let keep: Vec<RawFd> = self.inherited.new_sockets().chain([self.error_pipe]).collect();
        // SAFETY: this is libcontainer's forked init process. It only uses its sockets until it executes or exits.
        unsafe { confine(process, self.filter.as_deref(), &keep) }?;
        find(process).map(drop)
    }
}

impl Executor for InitExecutor {
    /// Runs after pivot_root(2) and before the `startContainer` hooks, which execute binaries from the image.
    fn validate(&self, _: &Spec) -> Result<(), ExecutorValidationError> {
        self.prepare().map_err(|(class, message)| {
            error_pipe::fail(self.error_pipe, class, &message);
            ExecutorValidationError::ArgValidationError(message)
        })
    }

    /// Does nothing: [`execute`] sets the variables, in their configured order.
    fn setup_envs(&self, _: HashMap<String, String>) -> Result<(), ExecutorSetEnvsError> {
        Ok(())
    }

    fn exec(&self, _: &Spec) -> Result<(), ExecutorError> {
        let process = &self.init_process.process;
        let code = match reenter_working_directory(process) {
            Ok(()) => execute(process, self.error_pipe),
            Err((class, message)) => {
                error_pipe::fail(self.error_pipe, class, &message);
                class.exit_code()
            }
        };
        // SAFETY: _exit(2) ends this forked process without running the parent's destructors.
        unsafe { libc::_exit(i32::from(code)) }
    }
}
