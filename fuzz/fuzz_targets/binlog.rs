//! Fuzzes the decoder of the binary log of MySQL and MariaDB. The seeds hold rows that real servers have sent.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| larder_origin::fuzzing::binlog(input));
