//! Engine API tests: socket.
