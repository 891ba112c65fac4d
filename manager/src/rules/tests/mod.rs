//! Tests of random sequences of commands.

mod random;
