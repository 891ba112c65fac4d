//! `orca registry`, and the top-level commands `orca login`, `orca logout` and `orca search`.

mod login;
mod search;
#[cfg(feature = "daemon")]
mod serve;

pub use login::{LoginArgs, LogoutArgs, login, logout};
pub use search::{SearchArgs, search};
#[cfg(feature = "daemon")]
pub use serve::{RegistryCommand, run as run_registry};
