//! The text formats that several crates parse, most of them from Go and Docker.

pub mod csv;
pub mod dockerignore;
pub mod duration;
pub mod filter;
pub mod glob;
mod htpasswd;
pub mod input;
mod keyword;
mod name;
pub mod path;
pub mod rfc3339;
mod schedule;
pub mod shell;
pub mod signal;
pub mod size;
pub mod spelling;
pub mod text;
pub mod time_spec;

pub use htpasswd::*;
pub use keyword::*;
pub use name::*;
pub use schedule::*;
