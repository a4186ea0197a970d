//! Tests of consensus: its parts with random input, and whole clusters in one process, with a network and disks that
//! fail according to a seed.

mod cluster;
mod codec;
mod generations;
mod network;
mod recovery;
mod speed;
