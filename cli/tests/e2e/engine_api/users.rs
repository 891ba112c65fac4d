//! Engine API tests: users.
