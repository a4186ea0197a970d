//! Tests of sorted sets. The expected replies come from a Redis server.

mod combinations;
mod members;
mod pops;
mod ranges;
mod walks;

const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";
