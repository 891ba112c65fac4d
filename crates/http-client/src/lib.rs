//! The HTTP client for all servers outside the cluster. It resolves names, chooses proxies and verifies certificates
//! as Go programs such as Docker do.
//!
//! - [`WebClient`]: sends a request, and reads the whole response
//! - [`exchange()`]: sends a request over a stream that is already open
//! - [`connector`]: opens connections, directly or through one of the [`Proxies`], for a client with its own rules
//! - [`guard`]: the addresses that such a connection may reach
//! - [`dns`], [`blocking_dns`]: resolve host names
//! - [`tls`]: verifies servers, and presents client certificates
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod blocking_dns;
pub mod body;
pub mod connector;
pub mod dns;
pub mod error_chain;
mod exchange;
pub mod guard;
mod name_service;
mod proxies;
pub mod tls;
mod web;

pub use exchange::{ResponseBody, exchange};
pub use name_service::resolvers;
pub use proxies::Proxies;
pub use web::{WebClient, WebError};
