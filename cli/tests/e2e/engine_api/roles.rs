//! Engine API tests: roles.
