//! Tests of geospatial commands. The expected replies come from a Redis server.

use larder_pipeline::testing::TestClient;

const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";

#[test]
fn coordinates_are_added_and_read_back() {
    let mut client = TestClient::new();
    client.check("GEOADD g 13.361389 38.115556 Palermo 15.087269 37.502669 Catania", ":2");
    client.check("GEOADD g 13.361389 38.115556 Palermo", ":0");
    client.check("GEOADD g CH 13.5 38.2 Palermo 2.349014 48.864716 Paris", ":2");
    client.check("GEOADD g NX 1 1 Palermo", ":0");
    client.check("GEOADD g XX 1 1 Rome", ":0");
    client.check("GEOADD g NX CH 12.5 41.9 Rome", ":1");
    client.check("TYPE g", "+zset");
    client.check("ZRANGE g 0 -1 WITHSCORES", "*8 $7 Palermo $16 3479101704338477 $7 Catania $16 3479447370796909 $4 Rome $16 3480343095893889 $5 Paris $16 3663832805879806");
    client.check(
        "GEOPOS g Palermo none Catania",
        "*3 *2 $18 13.500000536441803 $18 38.200000630919675 *-1 *2 $18 15.087267458438873 $17 37.50266842333162",
    );
    client.check("GEOPOS none a b", "*2 *-1 *-1");
    client.check("GEOPOS g", "*0");
    client.check("GEOPOS none", "*0");
    client.check("GEOHASH g Palermo none Catania", "*3 $11 sqc974n7hu0 $-1 $11 sqdtr74hyu0");
    client.check("GEOHASH none a", "*1 $-1");
    client.check("GEOHASH g", "*0");
    client.check("GEODIST g Palermo Catania", "$11 159522.6271");
    client.check("GEODIST g Palermo Catania km", "$8 159.5226");
    client.check("GEODIST g Palermo Catania MI", "$7 99.1230");
    client.check("GEODIST g Palermo Catania ft", "$11 523368.1992");
    client.check("GEODIST g Palermo Palermo", "$6 0.0000");
    client.check("GEODIST g Palermo none", "$-1");
    client.check("GEODIST none Palermo Catania", "$-1");
}

#[test]
fn invalid_arguments_are_rejected() {
    let mut client = TestClient::new();
    client.check("GEOADD g 1 2 a", ":1");
    client.check("SET s 1", "+OK");
    for (line, error) in [
        ("GEOADD g 1 2", "wrong number of arguments for 'geoadd' command"),
        ("GEOADD g NX XX CH", "syntax error"),
        ("GEOADD g NX XX 1 2 b", "syntax error"),
        ("GEOADD g NX CH NX", "syntax error"),
        ("GEOADD g 1 2 b 3", "syntax error"),
        ("GEOADD g GT 1 2 b", "syntax error"),
        ("GEOADD g x 2 b", "value is not a valid float"),
        ("GEOADD g 1 x b", "value is not a valid float"),
        ("GEOADD g nan 2 b", "value is not a valid float"),
        ("GEOADD g 181 2 b", "invalid longitude,latitude pair 181.000000,2.000000"),
        ("GEOADD g 1 -85.06 b", "invalid longitude,latitude pair 1.000000,-85.060000"),
        ("GEOADD g inf 2 b", "invalid longitude,latitude pair inf,2.000000"),
        ("GEOADD g 1 2 b 1 86 c", "invalid longitude,latitude pair 1.000000,86.000000"),
    ] {
        client.check(line, &format!("-ERR {error}"));
    }
    client.check("GEOADD s 1 2 b", WRONG_TYPE);
    client.check("GEOADD s x 2 b", "-ERR value is not a valid float");
    client.check("ZCARD g", ":1");
    for (line, error) in [
        ("GEODIST g a b xx", "unsupported unit provided. please use M, KM, FT, MI"),
        ("GEODIST none a b xx", "unsupported unit provided. please use M, KM, FT, MI"),
        ("GEODIST g a b km x", "syntax error"),
        ("GEODIST g a", "wrong number of arguments for 'geodist' command"),
    ] {
        client.check(line, &format!("-ERR {error}"));
    }
    for line in ["GEODIST s a b", "GEOPOS s a", "GEOHASH s a"] {
        client.check(line, WRONG_TYPE);
    }
    client.check("GEOPOS", "-ERR wrong number of arguments for 'geopos' command");
}

/// The expected replies come from Valkey 9.1.
#[test]
fn a_polygon_is_searched_as_in_valkey() {
    let mut client = TestClient::new();
    client.check("GEOADD g 13.361389 38.115556 Palermo 15.087269 37.502669 Catania 2.35 48.85 Paris 12.7584 38.788135 e1 17.2415 38.788135 e2", ":5");
    let square = "BYPOLYGON 4 12 37 12 40 16 40 16 37";
    client.check(
        &format!("GEOSEARCH g {square} ASC WITHDIST"),
        "*3 *2 $7 Palermo $10 71411.8477 *2 $2 e1 $11 111983.2754 *2 $7 Catania $11 147671.4895",
    );
    client.check(&format!("GEOSEARCH g {square} DESC COUNT 1"), "*1 $7 Catania");
    client.check("GEOSEARCH g BYPOLYGON 4 13.361389 30 13.361389 45 16 45 16 30 ASC", "*2 $7 Catania $7 Palermo");
    client.check(
        "GEOSEARCH g BYPOLYGON 4 -179 -80 -179 80 179 80 179 -80 ASC COUNT 1 WITHDIST",
        "*1 *2 $5 Paris $13 14582647.1602",
    );
    client.check("GEOSEARCH g BYPOLYGON 3 12 37 12 37 12 37", "*0");
    client.check("GEOSEARCH none BYPOLYGON 3 12 37 12 40 16 40", "*0");
    client.check("GEOSEARCHSTORE d g BYPOLYGON 3 12 37 12 40 16 40 STOREDIST", ":2");
    client.check("ZRANGE d 0 -1", "*2 $2 e1 $7 Palermo");
    for (words, error) in [
        ("BYPOLYGON 2 12 37 12 40", "GEOSEARCH BYPOLYGON must have at least 3 vertices"),
        ("BYPOLYGON 3 12 37 12 40 16", "GEOSEARCH BYPOLYGON must have at least 3 vertices"),
        ("BYPOLYGON 3 12 37 12 40 16 x", "value is not a valid float"),
        ("BYPOLYGON 3 12 37 12 400 16 1", "invalid longitude,latitude pair 12.000000,400.000000"),
        ("BYPOLYGON 3 12 37 12 40 16 40 FROMLONLAT 1 2", "syntax error"),
        ("FROMLONLAT 1 2 BYPOLYGON 3 12 37 12 40 16 40", "syntax error"),
        ("BYPOLYGON 3 12 37 12 40 16 40 BYRADIUS 1 km", "syntax error"),
        ("BYBOX 1 1 km BYPOLYGON 3 12 37 12 40 16 40", "syntax error"),
    ] {
        client.check(&format!("GEOSEARCH g {words}"), &format!("-ERR {error}"));
    }
}

#[test]
fn a_circle_and_a_box_are_searched() {
    let mut client = TestClient::new();
    client.check("GEOADD g 13.361389 38.115556 Palermo 15.087269 37.502669 Catania 12.758489 38.788135 edge1 17.241510 38.788135 edge2", ":4");
    client.check("GEOSEARCH g FROMLONLAT 15 37 BYRADIUS 200 km ASC", "*2 $7 Catania $7 Palermo");
    client.check("GEOSEARCH g FROMLONLAT 15 37 BYRADIUS 200 km DESC", "*2 $7 Palermo $7 Catania");
    client.check("GEOSEARCH g FROMLONLAT 15 37 BYBOX 400 400 km ASC WITHCOORD WITHDIST WITHHASH", "*4 *4 $7 Catania $7 56.4413 :3479447370796909 *2 $18 15.087267458438873 $17 37.50266842333162 *4 $7 Palermo $8 190.4424 :3479099956230698 *2 $18 13.361389338970184 $16 38.1155563954963 *4 $5 edge2 $8 279.7403 :3481342659049484 *2 $18 17.241510450839996 $17 38.78813451624225 *4 $5 edge1 $8 279.7405 :3479273021651468 *2 $17 12.75848776102066 $17 38.78813451624225");
    client.check("GEOSEARCH g FROMLONLAT 15 37 BYBOX 400 400 km ASC COUNT 3", "*3 $7 Catania $7 Palermo $5 edge2");
    client.check("GEOSEARCH g FROMLONLAT 15 37 BYBOX 400 400 km DESC COUNT 1 WITHDIST", "*1 *2 $5 edge1 $8 279.7405");
    client.check("GEOSEARCH g FROMLONLAT 15 37 BYBOX 400 400 km COUNT 1", "*1 $7 Catania");
    client.check("GEOSEARCH g FROMLONLAT 15 37 BYBOX 400 400 km COUNT 1 ANY WITHDIST", "*1 *2 $7 Palermo $8 190.4424");
    client.check("GEOSEARCH g FROMLONLAT 15 37 BYBOX 400 400 km ASC COUNT 2 ANY", "*2 $7 Palermo $5 edge1");
    client.check(
        "GEOSEARCH g frommember Palermo byradius 100 mi asc withdist",
        "*2 *2 $7 Palermo $6 0.0000 *2 $5 edge1 $7 56.7939",
    );
    client.check("GEOSEARCH g FROMMEMBER Palermo BYRADIUS 0 m", "*1 $7 Palermo");
    client.check("GEOSEARCH g FROMLONLAT 0 0 BYRADIUS 1 m", "*0");
    client.check("GEOSEARCH none FROMLONLAT 15 37 BYRADIUS 200 km", "*0");
    client.check("GEOSEARCH none FROMMEMBER x BYRADIUS 200 km", "*0");
    client.check("GEORADIUS g 15 37 200 km WITHDIST ASC", "*2 *2 $7 Catania $7 56.4413 *2 $7 Palermo $8 190.4424");
    client.check("GEORADIUS g 15 37 200 km COUNT 1", "*1 $7 Catania");
    client.check("GEORADIUS_RO g 15 37 200 km DESC", "*2 $7 Palermo $7 Catania");
    client.check(
        "GEORADIUSBYMEMBER g Palermo 200 km WITHDIST ASC",
        "*3 *2 $7 Palermo $6 0.0000 *2 $5 edge1 $7 91.4007 *2 $7 Catania $8 166.2742",
    );
    client.check(
        "GEORADIUSBYMEMBER_RO g Palermo 200 km DESC WITHHASH",
        "*3 *2 $7 Catania :3479447370796909 *2 $5 edge1 :3479273021651468 *2 $7 Palermo :3479099956230698",
    );
    client.check("GEORADIUS none 15 37 200 km", "*0");
    client.check("GEORADIUSBYMEMBER none x 200 km", "*0");
}

#[test]
fn results_can_be_stored() {
    let mut client = TestClient::new();
    client.check("GEOADD g 13.361389 38.115556 Palermo 15.087269 37.502669 Catania", ":2");
    client.check("SET d 1", "+OK");
    client.check("EXPIRE d 100", ":1");
    client.check("GEOSEARCHSTORE d g FROMLONLAT 15 37 BYRADIUS 200 km", ":2");
    client.check("TTL d", ":-1");
    client.check("ZRANGE d 0 -1 WITHSCORES", "*4 $7 Palermo $16 3479099956230698 $7 Catania $16 3479447370796909");
    client.check("GEOSEARCHSTORE d g FROMMEMBER Palermo BYBOX 400 400 km ASC COUNT 1", ":1");
    client.check("ZRANGE d 0 -1 WITHSCORES", "*2 $7 Palermo $16 3479099956230698");
    client.check("GEORADIUS g 15 37 200 km STORE a STORE b", ":2");
    client.check("EXISTS a b", ":1");
    client.check("ZRANGE b 0 -1 WITHSCORES", "*4 $7 Palermo $16 3479099956230698 $7 Catania $16 3479447370796909");
    client.check("GEORADIUS g 15 37 200 km STOREDIST STORE STORE c", ":2");
    client.check("ZCARD c", ":2");
    client.check("EXISTS STORE", ":0");
    client.check("GEORADIUSBYMEMBER g Palermo 200 km STORE d COUNT 1 DESC", ":1");
    client.check("ZRANGE d 0 -1 WITHSCORES", "*2 $7 Catania $16 3479447370796909");
    client.check("GEORADIUSBYMEMBER g Palermo 0 km STOREDIST d", ":1");
    client.check("ZRANGE d 0 -1 WITHSCORES", "*2 $7 Palermo $1 0");
    client.check("GEOSEARCHSTORE d g FROMLONLAT 50 50 BYRADIUS 4 km STOREDIST", ":0");
    client.check("EXISTS d", ":0");
    client.check("SET s 1", "+OK");
    client.check("GEOSEARCHSTORE s none FROMMEMBER a BYRADIUS 4 km", ":0");
    client.check("EXISTS s", ":0");
    client.check("GEORADIUS none 1 2 3 km STORE s", ":0");
    client.check("GEOSEARCHSTORE g g FROMMEMBER Catania BYRADIUS 1 km", ":1");
    client.check("ZRANGE g 0 -1", "*1 $7 Catania");
}

#[test]
fn georadius_rejects_invalid_arguments() {
    let mut client = TestClient::new();
    client.check("GEOADD g 1 2 a", ":1");
    client.check("SET s 1", "+OK");
    for (line, error) in [
        ("GEORADIUS g x 2 3 km", "value is not a valid float"),
        ("GEORADIUS g 1 2 x km", "need numeric radius"),
        ("GEORADIUS g 1 2 -3 km", "radius cannot be negative"),
        ("GEORADIUS g 1 2 3 xx", "unsupported unit provided. please use M, KM, FT, MI"),
        ("GEORADIUS g 200 2 3 km", "invalid longitude,latitude pair 200.000000,2.000000"),
        ("GEORADIUS none x 2 3 km", "value is not a valid float"),
        ("GEORADIUS none 1 2 3 km FOO", "syntax error"),
    ] {
        client.check(line, &format!("-ERR {error}"));
    }
    client.check("GEORADIUS s x 2 3 km", WRONG_TYPE);
    for (line, error) in [
        ("GEORADIUS g 1 2 3", "wrong number of arguments for 'georadius' command"),
        ("GEORADIUS g 1 2 3 km COUNT 0", "COUNT must be > 0"),
        ("GEORADIUS g 1 2 3 km COUNT -1", "COUNT must be > 0"),
        ("GEORADIUS g 1 2 3 km COUNT x", "value is not an integer or out of range"),
        ("GEORADIUS g 1 2 3 km COUNT", "syntax error"),
        ("GEORADIUS g 1 2 3 km ANY", "the ANY argument requires COUNT argument"),
        ("GEORADIUS g 1 2 3 km STORE", "syntax error"),
        (
            "GEORADIUS g 1 2 3 km STORE d WITHDIST",
            "STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and WITHCOORD options",
        ),
        (
            "GEORADIUS g 1 2 3 km WITHHASH STOREDIST d",
            "STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and WITHCOORD options",
        ),
        (
            "GEORADIUS g 1 2 3 km STORE d WITHCOORD ANY",
            "STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and WITHCOORD options",
        ),
        ("GEORADIUS g 1 2 3 km BYRADIUS 1 m", "syntax error"),
        ("GEORADIUS_RO g 1 2 3 km STORE d", "syntax error"),
        ("GEORADIUSBYMEMBER g none 3 km", "could not decode requested zset member"),
        ("GEORADIUSBYMEMBER g none x km", "could not decode requested zset member"),
        ("GEORADIUSBYMEMBER g a x km", "need numeric radius"),
    ] {
        client.check(line, &format!("-ERR {error}"));
    }
    client.check("GEORADIUSBYMEMBER none none x xx", "*0");
    client.check("GEORADIUSBYMEMBER none none 1 km FOO", "-ERR syntax error");
    client.check("GEORADIUSBYMEMBER s a 1 km", WRONG_TYPE);
    client.check("GEORADIUSBYMEMBER_RO g a 1 km STOREDIST d", "-ERR syntax error");
}

#[test]
fn geosearch_rejects_invalid_arguments() {
    let mut client = TestClient::new();
    client.check("GEOADD g 1 2 a", ":1");
    client.check("SET s 1", "+OK");
    for (line, error) in [
        ("GEOSEARCH g FROMMEMBER none BYRADIUS 1 m", "could not decode requested zset member"),
        ("GEOSEARCH g FROMMEMBER a FROMLONLAT 1 2 BYRADIUS 1 m", "syntax error"),
        ("GEOSEARCH g FROMLONLAT 1 2 FROMMEMBER a BYRADIUS 1 m", "syntax error"),
        ("GEOSEARCH g FROMMEMBER a BYRADIUS 1 m BYBOX 1 1 m", "syntax error"),
        ("GEOSEARCH g FROMMEMBER a BYBOX 1 1 m BYRADIUS 1 m", "syntax error"),
        (
            "GEOSEARCH g FROMMEMBER a ASC DESC COUNT 1",
            "exactly one of BYRADIUS and BYBOX can be specified for GEOSEARCH",
        ),
        (
            "geosearch g BYRADIUS 1 m ASC DESC COUNT 1",
            "exactly one of FROMMEMBER or FROMLONLAT can be specified for geosearch",
        ),
        ("GEOSEARCH g FROMMEMBER a BYBOX x 1 m", "need numeric width"),
        ("GEOSEARCH g FROMMEMBER a BYBOX 1 x m", "need numeric height"),
        ("GEOSEARCH g FROMMEMBER a BYBOX -1 1 xx", "height or width cannot be negative"),
        ("GEOSEARCH g FROMMEMBER a BYBOX 1 1 xx", "unsupported unit provided. please use M, KM, FT, MI"),
        ("GEOSEARCH g FROMMEMBER a BYRADIUS x m", "need numeric radius"),
        ("GEOSEARCH g FROMMEMBER a BYRADIUS -1 xx", "radius cannot be negative"),
        ("GEOSEARCH g FROMMEMBER a BYRADIUS 1 xx", "unsupported unit provided. please use M, KM, FT, MI"),
        ("GEOSEARCH g FROMMEMBER a BYRADIUS 1 m STORE d", "syntax error"),
        ("GEOSEARCH g FROMMEMBER a BYRADIUS 1 m STOREDIST", "syntax error"),
        ("GEOSEARCH g FROMMEMBER a BYRADIUS 1 m ANY", "the ANY argument requires COUNT argument"),
        ("GEOSEARCH g FROMMEMBER a BYRADIUS 1", "wrong number of arguments for 'geosearch' command"),
        ("GEOSEARCH none FROMMEMBER a BYRADIUS 1 m ANY", "the ANY argument requires COUNT argument"),
        ("GEOSEARCH none FROMMEMBER a FROMLONLAT 1 2 BYRADIUS 1 m", "syntax error"),
    ] {
        client.check(line, &format!("-ERR {error}"));
    }
    client.check("GEOSEARCH s FROMMEMBER a BYRADIUS 1 m FOO", WRONG_TYPE);
    for (line, error) in [
        (
            "GEOSEARCHSTORE d g FROMMEMBER a BYRADIUS 1 m WITHDIST",
            "GEOSEARCHSTORE is not compatible with WITHDIST, WITHHASH and WITHCOORD options",
        ),
        (
            "Geosearchstore d g FROMMEMBER a ASC ASC ASC",
            "exactly one of BYRADIUS and BYBOX can be specified for Geosearchstore",
        ),
        (
            "GEOSEARCHSTORE d g BYRADIUS 1 m ASC ASC",
            "exactly one of FROMMEMBER or FROMLONLAT can be specified for GEOSEARCHSTORE",
        ),
    ] {
        client.check(line, &format!("-ERR {error}"));
    }
    client.check("GEOSEARCHSTORE d s FROMMEMBER a BYRADIUS 1 m", WRONG_TYPE);
    client.check("GEOSEARCHSTORE d g FROMMEMBER a", "-ERR wrong number of arguments for 'geosearchstore' command");
    client.check("EXISTS d", ":0");
}

#[test]
fn coordinates_are_doubles_in_resp3_and_distances_strings() {
    let mut client = TestClient::new();
    client.check("GEOADD g 13.361389 38.115556 Palermo 15.087269 37.502669 Catania", ":2");
    client.set_protocol(3);
    client.check("GEOPOS g Palermo none", "*2 *2 ,13.361389338970184 ,38.1155563954963 _");
    client.check("GEOHASH g none", "*1 _");
    client.check("GEODIST g Palermo Catania", "$11 166274.1516");
    client.check("GEODIST g Palermo none", "_");
    client.check(
        "GEOSEARCH g FROMLONLAT 15 37 BYRADIUS 100 km WITHCOORD WITHDIST WITHHASH",
        "*1 *4 $7 Catania $7 56.4413 :3479447370796909 *2 ,15.087267458438873 ,37.50266842333162",
    );
}

/// The elements of a reply that is a list of bulk strings.
fn elements(reply: &str) -> Vec<String> {
    reply.split("\r\n").filter(|line| !line.is_empty() && !line.starts_with(['*', '$'])).map(str::to_owned).collect()
}

#[test]
fn a_count_returns_the_first_results() {
    let mut client = TestClient::new();
    // Two members share each place, so that some distances are equal.
    for n in 0..200 {
        client.check(&format!("GEOADD g {}.5 {} m{n}", (n / 2) % 17, (n / 2) % 13), ":1");
    }
    for order in ["ASC", "DESC"] {
        let line = format!("GEOSEARCH g FROMLONLAT 8 6 BYRADIUS 2000 km {order}");
        let all = elements(&client.run(&line));
        assert_eq!(all.len(), 200);
        for count in [1, 2, 3, 50, 199, 200, 500] {
            let some = elements(&client.run(&format!("{line} COUNT {count}")));
            assert_eq!(some, all[..count.min(200)], "{order} COUNT {count}");
        }
    }
}

#[test]
fn any_score_decodes_to_coordinates() {
    let mut client = TestClient::new();
    client.check("ZADD g inf a 1e19 b 18446744073709551616 c -inf d 9.3e18 e -1e19 f", ":6");
    let corner =
        |longitude: &str, latitude: &str| format!("*2 ${} {longitude} ${} {latitude}", longitude.len(), latitude.len());
    let first = corner("-179.99999731779099", "-85.05112751263943");
    let last = corner("180", "85.05112878");
    let south = corner("180", "-85.05112751263943");
    for (member, expected) in [("a", &first), ("b", &last), ("c", &first), ("d", &south), ("e", &last), ("f", &south)] {
        client.check(&format!("GEOPOS g {member}"), &format!("*1 {expected}"));
    }
}
