//! The `orca image` subcommands: `import`, `load`, `save`, `copy`, `ls`, `inspect`, `history`, `tag`, `rm` and `prune`.

mod copy;
mod history;
mod inspect;
mod list;
mod load;
mod prune;
mod remove;
mod save;
mod tag;
mod transport;

pub use copy::{COPY_EXAMPLES, CopyArgs, copy, registry_dialer, with_cluster_registry};
pub use history::{HistoryArgs, history};
pub use inspect::{InspectArgs, find, inspect};
pub use list::{ListArgs, first_row, list};
pub use load::{ImportArgs, LoadArgs, import, load};
pub use prune::{PruneArgs, prune, prune_now};
pub use remove::{RemoveArgs, remove};
pub use save::{SaveArgs, save};
pub use tag::{TagArgs, tag};
