//! The `orca image` subcommands: `import`, `load`, `save`, `copy`, `ls`, `inspect`, `history`, `tag`, `rm` and `prune`.

mod copy;
mod history;
mod inspect;
mod list;
mod location;
mod names;
mod prune;
mod remove;
mod save;
mod upload;

pub use copy::{COPY_EXAMPLES, CopyArgs, copy, way, with_managers};
pub use history::{HistoryArgs, history};
pub use inspect::{InspectArgs, find, inspect};
pub use list::{ListArgs, first_row, list};
pub use names::{TagArgs, tag};
pub use prune::{PruneArgs, prune, prune_now};
pub use remove::{RemoveArgs, remove};
pub use save::{SaveArgs, save};
pub use upload::{ImportArgs, LoadArgs, import, load};
