//! Transactions, which the generator keeps short, and watched keys.

use super::Group;

pub const GROUP: Group = Group {
    name: "transaction",
    lines: &[
        (40, "!MULTI"),
        (6, "!EXEC"),
        (3, "!DISCARD"),
        // No bitmaps: a BITFIELD whose operations all fail still creates the key, and the reference does not signal
        // that.
        (20, "WATCH STR|HKEY|LKEY|SKEY|ZKEY|XKEY|PKEY|GKEY+"),
        (4, "UNWATCH"),
        (1, "!EXEC x"),
        (1, "!MULTI x"),
        (1, "!DISCARD x"),
    ],
    ..Group::EMPTY
};
