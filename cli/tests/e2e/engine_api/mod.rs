//! Tests of the Docker Engine API with plain HTTP. `make test-clients` uses real clients.

mod build;
mod containers;
mod fuzz;
mod http;
mod images;
mod protocol;
mod read_back;
mod roles;
mod socket;
mod streams;
mod swarm;
mod users;
