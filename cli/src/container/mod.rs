//! Container commands: `orca
//! run|ps|logs|exec|attach|stop|start|restart|kill|pause|rm|inspect|wait|cp|diff|export|commit|…`.

pub mod attach;
mod cidfile;
mod cluster_events;
pub mod commit;
mod compose_owned;
pub mod copy;
pub mod create;
pub mod diff;
pub mod events;
pub mod exec;
pub mod export;
mod filters;
pub mod flags;
pub mod inspect;
pub mod lifecycle;
mod limits;
pub mod log_mux;
pub mod logs;
pub mod misc;
pub mod mounts;
pub mod prune;
pub mod ps;
pub mod remove;
pub mod run;
pub mod security_flags;
pub mod stats;
pub mod update;
