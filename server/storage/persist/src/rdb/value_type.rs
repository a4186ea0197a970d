//! The type bytes of values. Each encoding of a type has its own.

use super::RdbValue;
use larder_types::object::Object;

/// A string.
pub const STRING: u8 = 0;
/// Elements as strings.
pub const LIST: u8 = 1;
/// Members as strings.
pub const SET: u8 = 2;
/// Members with scores as text.
pub const ZSET: u8 = 3;
/// Fields and values as strings.
pub const HASH: u8 = 4;
/// Members with scores of eight bytes, since RDB 8.
pub const ZSET_2: u8 = 5;
/// A value of a module, after the number of its type.
pub const MODULE_2: u8 = 7;
/// A zipmap, from Redis 2.4.
pub const HASH_ZIPMAP: u8 = 9;
/// A single ziplist, from Redis 3.0.
pub const LIST_ZIPLIST: u8 = 10;
/// An array of integers.
pub const SET_INTSET: u8 = 11;
/// Members and scores in a ziplist, up to Redis 6.2.
pub const ZSET_ZIPLIST: u8 = 12;
/// Fields and values in a ziplist, up to Redis 6.2.
pub const HASH_ZIPLIST: u8 = 13;
/// Ziplists, from RDB 7 to Redis 6.2.
pub const LIST_QUICKLIST: u8 = 14;
/// A stream of Redis 5 and 6, since RDB 9.
pub const STREAM_LISTPACKS: u8 = 15;
/// Fields and values in a listpack, since RDB 10.
pub const HASH_LISTPACK: u8 = 16;
/// Members and scores in a listpack, since RDB 10.
pub const ZSET_LISTPACK: u8 = 17;
/// Listpacks and long elements, since RDB 10.
pub const LIST_QUICKLIST_2: u8 = 18;
/// A stream with counters, since RDB 10.
pub const STREAM_LISTPACKS_2: u8 = 19;
/// Members in a listpack, since RDB 11.
pub const SET_LISTPACK: u8 = 20;
/// A stream whose consumers have an active time, since RDB 11.
pub const STREAM_LISTPACKS_3: u8 = 21;
/// In Redis's RDB 12, from release candidates of 7.4: expiries, fields and values.
pub const HASH_METADATA_EARLY: u8 = 22;
/// The same byte in Valkey's RDB 80: fields, values and expiries of eight bytes.
pub const HASH_2: u8 = 22;
/// As [`HASH_LISTPACK_EX`], from release candidates of Redis 7.4.
pub const HASH_LISTPACK_EX_EARLY: u8 = 23;
/// The same byte since Valkey's RDB 81: paths, each with fields and values.
pub const PATH_HASH: u8 = 23;
/// The earliest expiry, then for each field its expiry relative to that, the field and the value. Since RDB 12.
pub const HASH_METADATA: u8 = 24;
/// The earliest expiry, then a listpack of fields, values and expiries. Since RDB 12.
pub const HASH_LISTPACK_EX: u8 = 25;
/// A stream whose producers' messages are recognized when they are repeated, since RDB 13.
pub const STREAM_LISTPACKS_4: u8 = 26;
/// A stream with pending entries that have been released by their consumers, since RDB 14.
pub const STREAM_LISTPACKS_5: u8 = 27;
/// A sparse array, since RDB 14.
pub const ARRAY: u8 = 28;
/// Field names, then values in a listpack, since RDB 15.
pub const HASH_TEMPLATE_LISTPACK: u8 = 29;
/// The ID of a template and values in a listpack, since RDB 15.
pub const HASH_TEMPLATE_LISTPACK_REF: u8 = 30;
/// Field names, then values as strings, since RDB 15.
pub const HASH_TEMPLATE_ARRAY: u8 = 31;
/// The ID of a template, then values as strings, since RDB 15.
pub const HASH_TEMPLATE_ARRAY_REF: u8 = 32;
/// A string as a compressed bitmap, since RDB 16.
pub const BITMAP: u8 = 33;
/// The earliest expiry, then a listpack of members and expiries. Since RDB 17.
pub const SET_LISTPACK_EX: u8 = 34;
/// The earliest expiry, then for each member its expiry relative to that, and the member. Since RDB 17.
pub const SET_METADATA: u8 = 35;

/// The type as in the reply of `TYPE`, and the name of the encoding. Only the value tells the types of modules apart.
pub fn names(kind: u8, value: &RdbValue) -> (&'static str, &'static str) {
    match kind {
        MODULE_2 if matches!(value, RdbValue::Object(Object::Json(_))) => ("ReJSON-RL", "document"),
        STRING => ("string", "string"),
        BITMAP => ("string", "compressed bitmap"),
        LIST => ("list", "strings"),
        LIST_ZIPLIST => ("list", "ziplist"),
        LIST_QUICKLIST => ("list", "ziplists"),
        LIST_QUICKLIST_2 => ("list", "listpacks"),
        SET => ("set", "strings"),
        SET_INTSET => ("set", "intset"),
        SET_LISTPACK => ("set", "listpack"),
        ZSET => ("zset", "members and text scores"),
        ZSET_2 => ("zset", "members and scores"),
        ZSET_ZIPLIST => ("zset", "ziplist"),
        ZSET_LISTPACK => ("zset", "listpack"),
        HASH => ("hash", "fields"),
        HASH_ZIPMAP => ("hash", "zipmap"),
        HASH_ZIPLIST => ("hash", "ziplist"),
        HASH_LISTPACK => ("hash", "listpack"),
        HASH_TEMPLATE_LISTPACK | HASH_TEMPLATE_LISTPACK_REF => ("hash", "template and listpack"),
        HASH_TEMPLATE_ARRAY | HASH_TEMPLATE_ARRAY_REF => ("hash", "template and values"),
        HASH_METADATA_EARLY | HASH_METADATA => ("hash", "fields that expire"),
        HASH_LISTPACK_EX_EARLY | HASH_LISTPACK_EX => ("hash", "listpack that expires"),
        STREAM_LISTPACKS | STREAM_LISTPACKS_2 | STREAM_LISTPACKS_3 | STREAM_LISTPACKS_4 | STREAM_LISTPACKS_5 => {
            ("stream", "listpacks")
        }
        MODULE_2 => ("MBbloom--", "layers"),
        _ => ("unknown", "unknown"),
    }
}
