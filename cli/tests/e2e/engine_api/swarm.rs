//! Engine API tests: swarm.
