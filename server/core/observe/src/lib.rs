//! Measurements that a node reports: the slow log, latency events, latency histograms, spans, trouble, and the
//! use of system resources.

pub mod exposition;
pub mod histogram;
pub mod latency;
pub mod names;
pub mod process;
pub mod slowlog;
pub mod spans;
pub mod trouble;
