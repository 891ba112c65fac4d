//! What each command does, and what it refuses.

mod addresses;
mod claims;
mod contents;
mod levels;
mod networks;
mod objects;
mod random;
mod refound;
mod releases;
mod stack;
mod tasks;
