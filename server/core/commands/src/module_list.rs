//! The module that Larder reports, since clients look for it before they use JSON.

use larder_request::reply::Reply;

/// The name of Redis's JSON module.
pub const NAME: &str = "ReJSON";

/// 8.4.0, whose commands Larder has.
pub const VERSION: i64 = 80_400;

/// Writes the list of `MODULE LIST` and `HELLO`.
pub fn write(reply: &mut Reply) {
    reply.array(1);
    reply.map(4);
    reply.text("name");
    reply.text(NAME);
    reply.text("ver");
    reply.int(VERSION);
    reply.text("path");
    reply.text("");
    reply.text("args");
    reply.array(0);
}
