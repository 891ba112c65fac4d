//! The protobuf messages of the log, and their conversion to and from the model.

pub mod convert;
mod error;
pub mod feature_level;
pub mod held_task;

pub use error::Error;
pub use wire::{backup::v1 as backup, control::v1 as control, log::v1 as log, types::v1 as types};

/// Generated code, with one module per protobuf package.
#[allow(clippy::all)]
mod wire {
    pub mod backup {
        pub mod v1 {
            include!(concat!(env!("OUT_DIR"), "/orca.backup.v1.rs"));
        }
    }
    pub mod control {
        pub mod v1 {
            include!(concat!(env!("OUT_DIR"), "/orca.control.v1.rs"));
        }
    }
    pub mod log {
        pub mod v1 {
            include!(concat!(env!("OUT_DIR"), "/orca.log.v1.rs"));
        }
    }
    pub mod types {
        pub mod v1 {
            include!(concat!(env!("OUT_DIR"), "/orca.types.v1.rs"));
        }
    }
}
