//! Tests of what each command changes and what it rejects.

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
