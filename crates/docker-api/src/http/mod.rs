//! Serves HTTP/1.1 with Docker's conventions for versions, parameters, errors and streams.

mod body;
mod connection;
mod engine;
mod hijack;
mod query;
mod router;
mod version;

pub use body::{Json, json_array, json_lines, progress_lines, streaming};
pub use client::http_error::{ApiError, Result};
pub use connection::{Link, serve};
pub use engine::{Caller, Engine};
pub use hijack::{Hijack, Io, RawStream};
pub use query::Query;
pub use router::{Name, Routes};
pub use version::ApiVersion;
