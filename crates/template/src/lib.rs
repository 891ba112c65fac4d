//! Go's `text/template` with Docker's functions, used for `--format` and for templated secrets and configs. Values
//! distinguish Go structs from Go maps.
//!
//! - [`lexer`] splits the text into tokens, and [`parser`] builds a tree of [`node`]s
//! - [`evaluate`] executes the tree; [`functions`], [`compare`], [`printf`] and [`escape`] implement the built-in
//!   functions
//! - [`value`] defines the data that templates operate on, and prints it as Go does
//!
//! Error messages match Go's, because scripts search for them. Pure: text and values in, text out.
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod budget;
mod compare;
mod escape;
mod evaluate;
mod functions;
mod lexer;
mod node;
mod parser;
mod printf;
mod quote;
#[cfg(test)]
mod tests;
mod value;

/// A callback that implements custom template functions. Receives the function name and its single string argument.
pub type Lookup<'a> = &'a dyn Fn(&str, &str) -> Result<String, String>;

pub use budget::Budget;
pub use escape::urlquery;
pub use evaluate::MissingField;
pub use functions::FunctionMode;
pub use value::{StructValue, Value};

use std::collections::BTreeMap;

/// Maximum nesting depth of parentheses, blocks and template calls.
const DEPTH_MAX: usize = 100;

/// Maximum number of tokens. A token of one byte can take hundreds of bytes in the syntax tree.
const TOKENS_MAX: usize = 100_000;

/// Maximum number of nodes executed, so that loops and recursive templates terminate.
const STEPS_MAX: usize = 1_000_000;

/// Maximum output size of one template, in bytes.
const OUTPUT_MAX: usize = 64 << 20;

/// Maximum size in bytes of the arguments of one function call, and of all function results of one [`Budget`].
const VALUES_MAX: usize = 16 << 20;

/// Maximum total size in bytes of the values of all commands and arguments of one [`Budget`]. Variables and blocks
/// hold copies of these values.
const COPIES_MAX: usize = 64 << 20;

/// The number of bytes that a field lookup may copy for the cost of one step.
const BYTES_PER_STEP: usize = 4096;

/// The number of bytes of an action that are evaluated for the cost of one step.
const SOURCE_BYTES_PER_STEP: usize = 16;

/// Maximum number of variables in scope. Each use of a variable searches them all.
const VARIABLES_MAX: usize = 500;

/// An error in parsing or executing a template, with the same message as in Go.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("template: {0}")]
pub struct Error(String);

/// The reason why a function call failed, in Go's words. The evaluator adds the position in the template.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct CallError(String);

impl From<String> for CallError {
    fn from(reason: String) -> Self {
        Self(reason)
    }
}

impl From<&str> for CallError {
    fn from(reason: &str) -> Self {
        Self(reason.to_owned())
    }
}

/// A parsed template.
#[derive(Debug, Clone)]
pub struct Template {
    text: String,
    /// The defined templates by name. The top-level template has the empty name.
    blocks: BTreeMap<String, Vec<node::Node>>,
}

impl Template {
    /// Parses a template.
    ///
    /// # Errors
    /// Fails on a syntax error, or on an undefined function or variable.
    pub fn parse(text: &str) -> Result<Self, Error> {
        Ok(Self { text: text.to_owned(), blocks: parser::parse(text, &[])? })
    }

    /// Parses a template that may also call the custom functions named in `lookups`. Each takes one string and is
    /// implemented by [`FunctionMode::Lookup`].
    ///
    /// # Errors
    /// Same as [`parse`](Self::parse).
    pub fn parse_with(text: &str, lookups: &[&str]) -> Result<Self, Error> {
        Ok(Self { text: text.to_owned(), blocks: parser::parse(text, lookups)? })
    }

    /// Executes the template with `data` and returns the output.
    ///
    /// # Errors
    /// Fails if a field does not exist, a function fails, or a resource limit is exceeded.
    pub fn execute(&self, data: &Value, missing: MissingField, functions: FunctionMode<'_>) -> Result<String, Error> {
        self.execute_within(data, missing, functions, &mut Budget::default())
    }

    /// Executes the template like [`execute`](Self::execute), and charges its cost to `budget`, also if it fails.
    ///
    /// # Errors
    /// Fails if a field does not exist, a function fails, or the budget is exceeded.
    pub fn execute_within(
        &self,
        data: &Value,
        missing: MissingField,
        functions: FunctionMode<'_>,
        budget: &mut Budget,
    ) -> Result<String, Error> {
        evaluate::execute(&self.text, &self.blocks, data, missing, functions, budget)
    }
}
