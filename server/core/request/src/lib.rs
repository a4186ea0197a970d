//! Requests and replies: the words of a request, the positions of its keys, and the encoding of replies.

pub mod error_reply;
pub mod key_range;
pub mod key_spec;
pub mod reply;
pub mod words;
