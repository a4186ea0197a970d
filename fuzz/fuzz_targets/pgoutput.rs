//! Fuzzes the decoder of PostgreSQL's logical replication. The seeds hold rows that real servers have sent.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| larder_origin::fuzzing::pgoutput(input));
