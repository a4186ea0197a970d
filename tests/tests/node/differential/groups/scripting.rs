//! Scripts and functions, which call commands of the other groups.

use super::Group;

pub const GROUP: Group = Group {
    name: "scripting",
    lines: &[
        (
            3,
            "!FUNCTION LOAD REPLACE '#!lua name=lib\nlocal function first(keys) return keys[1] end\nredis.register_function(\"put\", function(keys, args) return redis.call(\"set\", first(keys), args[1]) end)\nredis.register_function{function_name=\"fetch\", callback=function(keys) return redis.call(\"get\", first(keys)) end, flags={\"no-writes\"}, description=\"reads\"}'",
        ),
        (
            2,
            "!FUNCTION LOAD '#!lua name=other\nredis.register_function(\"echo\", function(keys, args) return {#keys, #args, keys[1], args[1]} end)'",
        ),
        (1, "!FUNCTION LOAD REPLACE '#!lua name=other\nredis.register_function(\"fetch\", function() return 1 end)'"),
        (1, "!FUNCTION LOAD '#!lua name=broken\nredis.register_function(\"f\")'"),
        (1, "!FUNCTION LOAD '#!lua name=broken\nreturn redis.call(\"get\", \"a\")'"),
        (1, "FUNCTION LOAD REPLACE? 'return 1'"),
        (1, "FUNCTION DELETE lib|other|none"),
        (1, "!FUNCTION FLUSH"),
        (2, "FUNCTION LIST LIBRARYNAME other|none|o* WITHCODE?"),
        (1, "!FUNCTION STATS"),
        (10, "FCALL put 1 STR|LKEY VALUE"),
        (10, "FCALL|FCALL_RO fetch|FETCH 1 STR|LKEY"),
        (6, "FCALL|FCALL_RO echo 0|1|2 STR VALUE?"),
        (1, "FCALL none 0"),
        (3, "SCRIPT LOAD 'return 1'|'return ('"),
        (2, "SCRIPT EXISTS e0e1f9fabfc9d4800c877a703b823ac0578ff8db|none+"),
        (1, "SCRIPT FLUSH ASYNC|SYNC?"),
        (1, "SCRIPT|FUNCTION KILL"),
        (4, "EVALSHA|EVALSHA_RO e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0|1 STR"),
        (3, "EVAL 'return redis.call(\"publish\", ARGV[1], KEYS[1])' 1 STR CHANNEL"),
        (4, "EVAL|EVAL_RO 'return {KEYS[1], ARGV[1], #KEYS, #ARGV}' 0|1|2 STR VALUE?"),
        (4, "EVAL 'return redis.call(\"incr\", KEYS[1])' 1 STR|LKEY"),
        (4, "EVAL|EVAL_RO 'return redis.pcall(\"append\", KEYS[1], ARGV[1])' 1 STR|LKEY VALUE"),
        (4, "!EVAL 'redis.call(\"del\", ARGV[1]) return redis.call(\"type\", ARGV[2])' 0|1 KEY KEY KEY"),
        // Redis binds such a script to the slot of a declared key. Larder binds it to the first slot that it uses, which scripts
        // written for earlier versions may rely on.
        (4, "!EVAL '#!lua\nredis.call(\"del\", ARGV[1]) return redis.call(\"exists\", ARGV[1], ARGV[2])' 0 KEY KEY"),
        (2, "!EVAL '#!lua flags=allow-cross-slot-keys\nreturn redis.call(\"type\", ARGV[1])' 1 KEY KEY"),
        (2, "EVAL_RO 'return redis.call(\"publish\", \"a\", \"b\")' 0"),
        (2, "EVAL 'return redis.call(\"sort\", KEYS[1], \"by\", \"nosort\")' 1 SKEY"),
    ],
    ..Group::EMPTY
};
