//! Which commands run on several shards.

use larder_commands::table;
use larder_engine::row::{FanOut, ReplyMerge};

#[test]
fn fan_out_follows_from_the_row() {
    let fan_out = |name: &str| FanOut::of(table::find(name.as_bytes()).unwrap().row);
    for name in ["DEL", "UNLINK", "EXISTS", "TOUCH"] {
        assert_eq!(fan_out(name), FanOut::Keys(ReplyMerge::Sum), "{name}");
    }
    assert_eq!(fan_out("MGET"), FanOut::Keys(ReplyMerge::Elements));
    assert_eq!(fan_out("MSET"), FanOut::Keys(ReplyMerge::AllOk));
    for name in ["FLUSHALL", "FLUSHDB"] {
        assert_eq!(fan_out(name), FanOut::AllShards(ReplyMerge::AllOk), "{name}");
    }
    assert_eq!(fan_out("DBSIZE"), FanOut::AllShards(ReplyMerge::Sum));
    assert_eq!(fan_out("WAIT"), FanOut::AllShards(ReplyMerge::Min));
    assert_eq!(fan_out("KEYS"), FanOut::AllShards(ReplyMerge::Union));
    assert_eq!(fan_out("SCAN"), FanOut::Scan);
    assert!(matches!(fan_out("CACHE.TOP"), FanOut::AllShards(ReplyMerge::By(_))));
    let runs_on_several = |found: &&larder_engine::command_info::CommandInfo| FanOut::of(found.row) != FanOut::Single;
    let all: Vec<&str> = table::all().iter().filter(runs_on_several).map(|found| found.row.name).collect();
    assert_eq!(
        all.join(" "),
        "BLPOP BRPOP BZPOPMAX BZPOPMIN CACHE.CLEAR CACHE.INVALIDATE CACHE.TOP COPY DBSIZE DEL EXISTS FLUSHALL FLUSHDB JSON.MGET JSON.MSET KEYS MEMCACHED.DUMP MGET MSET RANDOMKEY RENAME RENAMENX SCAN TOUCH UNLINK WAIT WAITAOF XREAD"
    );
    for name in ["GET", "PING", "INFO", "MSETNX", "MSETEX", "SINTER", "SMOVE"] {
        assert_eq!(fan_out(name), FanOut::Single, "{name}");
    }
}
