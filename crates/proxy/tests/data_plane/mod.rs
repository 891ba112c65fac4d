//! Tests of [`proxy::Proxy`]. A test shortens only the timeout that it expects to expire.

mod access;
mod backend;
mod balancing;
mod client;
mod edge;
mod fixture;
mod lifecycle;
mod limits;
mod outcomes;
mod protocols;
mod relay;
mod routing;
mod tls;
