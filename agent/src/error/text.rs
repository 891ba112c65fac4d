//! Decides which part of an error is public.

use model::ErrorText;
use model::shim::ErrorClass;

use super::Error;
use super::shim_client::ShimClientError;

impl Error {
    /// Returns the message to store in the state of a container or task.
    ///
    /// A variant is public only if its fields are names, numbers or settings that viewers can read anyway. Free text
    /// may come from the system, a library or a server, and may quote any value.
    pub fn text(&self) -> ErrorText {
        let summary: &str = match self {
            Self::NoSuchContainer(_)
            | Self::AmbiguousContainer { .. }
            | Self::NameInUse { .. }
            | Self::Name(_)
            | Self::Paused { .. }
            | Self::AlreadyPaused { .. }
            | Self::NoFreezer { .. }
            | Self::NotPaused { .. }
            | Self::SameName { .. }
            | Self::SetByService { .. }
            | Self::NotRunning { .. }
            | Self::Running { .. }
            | Self::Unkillable { .. }
            | Self::BeingRemoved { .. }
            | Self::BeingReset
            | Self::NodeStopping
            | Self::Quarantined
            | Self::SafeMode
            | Self::TaskEnded { .. }
            | Self::StoppedBeforeStart
            | Self::NoCommand
            | Self::RootUser
            | Self::Signal { .. }
            | Self::OomScore { .. }
            | Self::Architecture { .. }
            | Self::NamespaceOwnerNotRunning
            | Self::NoSuchVolume(_)
            | Self::VolumeInUse { .. }
            | Self::VolumeMounted { .. }
            | Self::VolumeStore(volume::Error::NoSuchVolumeDriver(_) | volume::Error::VolumeMoving(_))
            | Self::VolumeStore(volume::Error::VolumeBound { .. } | volume::Error::NoSuchSnapshot { .. })
            | Self::BindSource { .. }
            | Self::PayloadMissing { .. }
            | Self::NoSuchNetwork(_)
            | Self::NetworkNotOnNode(_)
            | Self::AmbiguousNetwork { .. }
            | Self::NetworkExists(_)
            | Self::NetworkInUse { .. }
            | Self::NoConfigNetwork { .. }
            | Self::ConfigNetworkInUse { .. }
            | Self::PredefinedNetwork(_)
            | Self::AlreadyConnected { .. }
            | Self::NotConnected { .. }
            | Self::NotAttachable(_)
            | Self::PortAllocated { .. }
            | Self::NoFreePort { .. }
            | Self::PortsWithoutNetwork(_)
            | Self::NoLog { .. }
            | Self::Thread(_)
            | Self::Image(image::Error::NoSuchImage(_)) => return ErrorText::public(self.to_string()),

            Self::Spec { key, .. } => &format!("invalid {key}"),
            Self::Volume { name, .. } => &format!("volume {name} cannot be used"),
            Self::PauseExceeded { name, .. } => &format!("volume {name} cannot be copied within its pause"),
            Self::HiddenFiles { .. } => "an anonymous volume would hide the new files of its image",
            Self::HiddenData { .. } | Self::MovedVolume { .. } | Self::UncopiedVolume(_) => {
                "it would not find the data in its anonymous volume"
            }
            Self::Template { kind, name, .. } => &format!("cannot render the template of {kind} {name}"),
            Self::Network { name, .. } => &format!("network {name} cannot be used"),
            Self::NoAddress { network, .. } => &format!("cannot allocate an address in network {network}"),
            // The locations may come from environment values.
            Self::LaterData { .. } => "this definition was restored, and a later one kept its data elsewhere",
            Self::Registry(error) if error.is_disk_full() => "the disk is full",
            Self::Registry(error) => pull_summary(error),
            Self::ShimClient(ShimClientError::Refused(failure)) => shim_summary(failure.class),
            Self::Image(error) if error.is_disk_full() => "the disk is full",
            Self::Log(_) => "its logging driver cannot be set up",
            Self::VolumeStore(volume::Error::FileServer { .. }) => "cannot resolve the volume's file server",
            Self::Setting(_) => "a setting is invalid",
            Self::Image(_) => "its image cannot be used",
            Self::Net(_) | Self::Port(_) => "its network or ports cannot be set up",
            Self::Cgroup(_) => "its cgroup cannot be set up",
            Self::Start { .. }
            | Self::SeccompProfile(_)
            | Self::RuntimeSpec(_)
            | Self::Shim { .. }
            | Self::ShimRefused(_)
            | Self::ShimClient(_) => "the container runtime failed",
            Self::EventFilter(_)
            | Self::PsOption { .. }
            | Self::NoSuchFile { .. }
            | Self::Files { .. }
            | Self::DataDirInUse { .. }
            | Self::Format { .. }
            | Self::Unreadable { .. }
            | Self::Damaged { .. }
            | Self::Database { .. }
            | Self::Session(_)
            | Self::Api(_)
            | Self::VolumeStore(_)
            | Self::Io { .. } => "an operation on its node failed",
        };

        ErrorText::summarized(summary, self.to_string())
    }
}

fn pull_summary(error: &registry::Error) -> &'static str {
    match error {
        registry::Error::Pull { error, .. } => pull_summary(error),
        registry::Error::ManifestUnknown { .. } | registry::Error::NotFoundAnywhere { .. } => "no such image",
        registry::Error::PullDenied { .. } => "its image does not exist, or needs a login",
        registry::Error::RateLimited { .. } => "the registry is rate-limiting pulls",
        _ => "its image cannot be pulled",
    }
}

fn shim_summary(class: ErrorClass) -> &'static str {
    match class {
        ErrorClass::CommandNotFound => "the command was not found",
        ErrorClass::CommandNotExecutable => "the command is not executable",
        ErrorClass::BadWorkingDirectory => "the working directory cannot be used",
        ErrorClass::UnknownUser => "the user or group does not exist",
        ErrorClass::InvalidBundle | ErrorClass::Protocol | ErrorClass::WrongState | ErrorClass::Runtime => {
            "the container runtime failed"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_text_is_private_and_the_cause_is_public() {
        let value = || "hunter2".to_owned();
        let failure = model::shim::Failure {
            version: 1,
            run_generation: 1,
            class: ErrorClass::CommandNotFound,
            message: value(),
        };
        let missing = registry::Error::NotFoundAnywhere { image: "app".into(), nodes: 2, reason: value() };

        for (error, cause) in [
            (Error::Log(model::LogError::Value { option: "tag".into(), value: value(), reason: value() }), "logging"),
            (Error::Volume { name: "data".into(), reason: value() }, "volume data"),
            (Error::Template { kind: "config", name: "site".into(), reason: value() }, "config site"),
            (Error::ShimClient(ShimClientError::Refused(failure)), "command was not found"),
            (Error::Registry(missing), "no such image"),
            (Error::Image(image::Error::NoSuchImage("app".into())), "No such image: app"),
        ] {
            let (full, public) = error.text().into_parts();
            assert_eq!(full, error.to_string());
            assert!(public.contains(cause), "{public}");
            assert!(!public.contains("hunter2"), "{public}");
        }
    }
}
