//! The filters of `CLIENT LIST` and `CLIENT KILL`: those of Redis, and the further ones of Valkey.

use super::error_quoting;
use super::list::{ClientType, flags};
use crate::*;
use larder_base::number::parse_i64;
use larder_engine::clients::Client;
use larder_engine::databases;
use std::mem::discriminant;
use std::sync::atomic::Ordering::Relaxed;

/// The client types, including the old name for replicas.
const KINDS: &[Arg] = &[
    token("normal", "NORMAL"),
    token("master", "MASTER").since("3.2.0"),
    token("slave", "SLAVE"),
    token("replica", "REPLICA").since("5.0.0"),
    token("pubsub", "PUBSUB"),
];

/// The filters as arguments of a row.
pub const FILTERS: &[Arg] = &[
    int("client-id").after("ID").many().optional().since("2.8.12"),
    one_of("client-type", KINDS).after("TYPE").optional().since("2.8.12"),
    text("username").after("USER").optional(),
    text("addr").shown_as("ip:port").after("ADDR").optional(),
    text("laddr").shown_as("ip:port").after("LADDR").optional().since("6.2.0"),
    one_of("skipme", &[token("yes", "YES"), token("no", "NO")]).after("SKIPME").optional(),
    int("maxage").after("MAXAGE").optional().since("7.4.0"),
    int("idle").after("IDLE").optional(),
    text("name").after("NAME").optional(),
    text("flags").after("FLAGS").optional(),
    text("libname").after("LIB-NAME").optional(),
    text("libver").after("LIB-VER").optional(),
    int("database").after("DB").optional(),
    text("capa").after("CAPA").optional(),
    text("ip").after("IP").optional(),
];

/// The letters of the field `flags` in Redis or Valkey. Larder never sets some of them.
const FLAG_LETTERS: &[u8] = b"OSMPxbtRBdcuAUreTIiEN";

const ID_NOT_POSITIVE: ErrorReply = ErrorReply::text("ERR client-id should be greater than 0");

/// What a filter asks of a connection.
enum ClientProperty<'a> {
    IdAmong(Vec<u64>),
    Kind(ClientType),
    User(&'a [u8]),
    Address(&'a [u8]),
    LocalAddress(&'a [u8]),
    Ip(&'a [u8]),
    Name(&'a [u8]),
    Library(&'a [u8]),
    LibraryVersion(&'a [u8]),
    /// It has all of these flags.
    FlagLetters(&'a [u8]),
    /// It has all of these capabilities. The only one is `r`, for redirects.
    CapabilityLetters(&'a [u8]),
    Database(usize),
    AgeSecondsMin(u64),
    IdleSecondsMin(u64),
}

impl<'a> ClientProperty<'a> {
    /// Parses the value of the filter `name`, which is in upper case and may start with `NOT-`.
    fn parse(engine: &Engine, name: &str, args: &mut Args<'a>) -> Result<ClientProperty<'a>, ErrorReply> {
        let value = args.word()?;
        let integer = |what: &str| {
            parse_i64(value).ok_or_else(|| ErrorReply::owned(format!("ERR {what} is not an integer or out of range")))
        };
        let seconds = |what: &str| -> Result<u64, ErrorReply> {
            positive(integer(what)?).ok_or_else(|| ErrorReply::owned(format!("ERR {what} should be greater than 0")))
        };
        let letters = |what: &str, known: &[u8]| {
            let filter = if name.starts_with("NOT-") { name } else { "provided" };
            let head = format!("ERR Unknown {what} found in the {filter} filter: ");
            let are_known = value.iter().all(|letter| known.contains(letter));
            if are_known { Ok(value) } else { Err(error_quoting(head.as_bytes(), value, b"")) }
        };
        Ok(match name {
            "ID" | "NOT-ID" => {
                let mut ids = vec![parse_i64(value).and_then(positive).ok_or(ID_NOT_POSITIVE)?];
                while let Some(id) = args.peek().and_then(parse_i64) {
                    ids.push(positive(id).ok_or(ID_NOT_POSITIVE)?);
                    args.skip(1);
                }
                ids.sort_unstable();
                ClientProperty::IdAmong(ids)
            }
            "TYPE" | "NOT-TYPE" => ClientProperty::Kind(ClientType::parse(value)?),
            "USER" | "NOT-USER" if engine.users.get(value).is_none() => {
                return Err(error_quoting(b"ERR No such user '", value, b"'"));
            }
            "USER" | "NOT-USER" => ClientProperty::User(value),
            "ADDR" | "NOT-ADDR" => ClientProperty::Address(value),
            "LADDR" | "NOT-LADDR" => ClientProperty::LocalAddress(value),
            "IP" | "NOT-IP" => ClientProperty::Ip(value),
            "NAME" | "NOT-NAME" => ClientProperty::Name(value),
            "LIB-NAME" | "NOT-LIB-NAME" => ClientProperty::Library(value),
            "LIB-VER" | "NOT-LIB-VER" => ClientProperty::LibraryVersion(value),
            "FLAGS" | "NOT-FLAGS" => ClientProperty::FlagLetters(letters("flags", FLAG_LETTERS)?),
            "CAPA" | "NOT-CAPA" => ClientProperty::CapabilityLetters(letters("capa", b"r")?),
            "DB" | "NOT-DB" => {
                let count = databases::selectable(&engine.settings);
                let db = usize::try_from(integer(name)?).ok().filter(|db| *db < count);
                let outside = || ErrorReply::owned(format!("ERR {name} number should be between 0 and {}", count - 1));
                ClientProperty::Database(db.ok_or_else(outside)?)
            }
            "MAXAGE" => ClientProperty::AgeSecondsMin(seconds("maxage")?),
            "IDLE" => ClientProperty::IdleSecondsMin(seconds("idle")?),
            _ => return Err(ErrorReply::Syntax),
        })
    }

    fn holds(&self, cx: &Ctx<'_>, client: &Client) -> bool {
        let seconds_since = |ms: u64| cx.now_ms().saturating_sub(ms) / 1000;
        // An empty name is no name.
        let is_named = |own: Vec<u8>, wanted: &[u8]| !own.is_empty() && own == wanted;
        match *self {
            ClientProperty::IdAmong(ref ids) => ids.binary_search(&client.id).is_ok(),
            ClientProperty::Kind(kind) => kind == ClientType::of(client),
            ClientProperty::User(user) => *client.names().user == *user,
            ClientProperty::Address(address) => client.address.to_string().as_bytes() == address,
            ClientProperty::LocalAddress(address) => client.local.to_string().as_bytes() == address,
            ClientProperty::Ip(ip) => client.address.host().as_bytes() == ip,
            ClientProperty::Name(name) => is_named(client.names().name, name),
            ClientProperty::Library(name) => is_named(client.names().library, name),
            ClientProperty::LibraryVersion(version) => is_named(client.names().library_version, version),
            ClientProperty::FlagLetters(letters) => {
                let own = flags(cx.engine, client);
                letters.iter().all(|letter| own.as_bytes().contains(letter))
            }
            ClientProperty::CapabilityLetters(letters) => letters.is_empty() || client.follows_redirects.load(Relaxed),
            ClientProperty::Database(db) => usize::from(client.db.load(Relaxed)) == db,
            ClientProperty::AgeSecondsMin(least) => seconds_since(client.connected_ms) >= least,
            ClientProperty::IdleSecondsMin(least) => {
                client.id != cx.session.client.id && seconds_since(client.active_ms.load(Relaxed)) >= least
            }
        }
    }
}

fn positive(number: i64) -> Option<u64> {
    u64::try_from(number).ok().filter(|number| *number > 0)
}

/// Selects the connections that pass all filters.
pub struct ClientFilter<'a> {
    /// Each property, and whether a connection must have it or lack it.
    properties: Vec<(ClientProperty<'a>, bool)>,
    skips_self: bool,
}

impl<'a> ClientFilter<'a> {
    /// Selects the connection from an address, even if it is the client's own.
    pub fn of_address(address: &'a [u8]) -> ClientFilter<'a> {
        ClientFilter { properties: vec![(ClientProperty::Address(address), true)], skips_self: false }
    }

    /// Parses all remaining arguments. Of a repeated filter, the last counts. `skips_self` is the default of `SKIPME`.
    ///
    /// # Errors
    ///
    /// Those of Redis, or of Valkey for its own filters.
    pub fn parse(engine: &Engine, args: &mut Args<'a>, skips_self: bool) -> Result<ClientFilter<'a>, ErrorReply> {
        let mut filter = ClientFilter { properties: Vec::new(), skips_self };
        while !args.is_empty() {
            let name = String::from_utf8_lossy(args.word()?).to_ascii_uppercase();
            if name == "SKIPME" {
                filter.skips_self = args.take("YES");
                if !filter.skips_self && !args.take("NO") {
                    return Err(ErrorReply::Syntax);
                }
                continue;
            }
            let property = ClientProperty::parse(engine, &name, args)?;
            let is_wanted = !name.starts_with("NOT-");
            filter.properties.retain(|(old, was)| discriminant(old) != discriminant(&property) || *was != is_wanted);
            filter.properties.push((property, is_wanted));
        }
        Ok(filter)
    }

    pub fn matches(&self, cx: &Ctx<'_>, client: &Client) -> bool {
        let is_skipped = self.skips_self && client.id == cx.session.client.id;
        !is_skipped && self.properties.iter().all(|(property, is_wanted)| property.holds(cx, client) == *is_wanted)
    }
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;

    const START: u64 = 1_700_000_000_000;

    fn listed(client: &mut TestClient, filters: &str) -> String {
        let reply = client.run(&format!("CLIENT LIST {filters}"));
        assert!(reply.starts_with('$'), "{filters}: {reply}");
        reply.lines().filter_map(|line| line.strip_prefix("id=")?.split(' ').next()).collect()
    }

    #[test]
    fn connections_must_pass_all_filters() {
        let mut client = TestClient::stopped_at(START);
        let mut worker = client.connect();
        worker.call_all(&["CLIENT SETNAME worker", "CLIENT SETINFO LIB-NAME py", "CLIENT SETINFO LIB-VER 5"]);
        let mut other = client.connect();
        other.call_all(&["SELECT 3", "CLIENT CAPA unknown REDIRECT", "CLIENT NO-TOUCH on"]);
        client.clock.stop_at(START + 5000);
        for (filters, ids) in [
            ("NAME worker", "2"),
            ("NAME \"\"", ""),
            ("not-name worker", "13"),
            ("LIB-NAME py LIB-VER 5", "2"),
            ("LIB-NAME py NOT-LIB-VER 5", ""),
            ("DB 0 DB 3", "3"),
            ("NOT-DB 3 SKIPME yes", "2"),
            ("CAPA r", "3"),
            ("FLAGS T", "3"),
            ("FLAGS Tb", ""),
            ("NOT-FLAGS N", "3"),
            ("ID 3 1 TYPE normal", "13"),
            ("NOT-ID 3 1", "2"),
            ("IP 127.0.0.1 USER default", "123"),
            ("NOT-IP 127.0.0.1", ""),
            ("MAXAGE 5 IDLE 5", "23"),
            ("IDLE 6", ""),
        ] {
            assert_eq!(listed(&mut client, filters), ids, "{filters}");
        }
        client.check("CLIENT KILL NOT-NAME worker", ":1");
        assert_eq!(listed(&mut client, ""), "12");
    }

    #[test]
    fn invalid_filters_are_rejected() {
        let mut client = TestClient::new();
        for (filters, error) in [
            ("FLAGS Z", "Unknown flags found in the provided filter: Z"),
            ("NOT-CAPA x", "Unknown capa found in the NOT-CAPA filter: x"),
            ("IDLE 0", "idle should be greater than 0"),
            ("DB x", "DB is not an integer or out of range"),
            ("NOT-DB -1", "NOT-DB number should be between 0 and 15"),
            ("NOT-ID 1 0", "client-id should be greater than 0"),
            ("NOT-USER x", "No such user 'x'"),
            ("NOT-IDLE 1", "syntax error"),
            ("DB 0 NAME", "syntax error"),
        ] {
            client.check(&format!("CLIENT LIST {filters}"), &format!("-ERR {error}"));
            client.check(&format!("CLIENT KILL {filters}"), &format!("-ERR {error}"));
        }
    }
}
