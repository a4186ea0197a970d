//! The bytes of table maps and rows are those that MariaDB 10.11 and MySQL 9.6 have sent.

use super::*;
use crate::sql::log::mysql::rows::Encoding::{self, Latin1, Opaque, Signed, Unreliable, Unsigned, Utf8};
use larder_capture::Cell;

/// A table with a column of each kind. Both servers describe it alike, but for its id and its JSON column.
const ENCODINGS: [Encoding; 18] = [
    Unsigned, Latin1, Utf8, Opaque, Opaque, Opaque, Opaque, Opaque, Opaque, Opaque, Signed, Latin1, Unreliable, Opaque,
    Opaque, Opaque, Opaque, Opaque,
];
const MARIADB_MAP: &str = "1f000000000001000473686f700001700012030ffefefef61210fcfe09fc0311130d05ff\
    151400ee90f701f8010c0303020104fe040206010804feff03";
const MARIADB_INSERT: &str = "1f0000000000010012ffff030020fe00286bee02e9800200616202028000000101f499a5420000000000052400\
    00007b2261223a2278787878787878787878787878787878787878787878787878787878227d0161feffff010074ffffffff80108300\
    78000000000000f83f";
const MYSQL_MAP: &str = "6d000000000003000473686f700001700012030ffefefef61210f5fe09fc0311130d05ff\
    151400ee90f701f8010c0303020104fe040206010804feff03010188030608fcff003fe0070101";
/// With `binlog_row_image = MINIMAL` and `binlog_row_value_options = PARTIAL_JSON`.
const MYSQL_UPDATE: &str = "6d000000000011000200120100000015000000286bee010100090000000003242e61030c017903000004000000";

struct Feed {
    decoder: EventDecoder,
    end: u32,
}

impl Feed {
    /// Follows `shop.p` from the offset 100 on, with a catalog that holds from the offset `since` on.
    fn new(encodings: &[Encoding], since: u64) -> Feed {
        let table = TableName { schema: "shop".to_owned(), name: "p".to_owned() };
        let names = (0..encodings.len()).map(|at| at.to_string()).collect();
        let layout = Arc::new(Layout { names, encodings: encodings.to_vec(), hidden_count: 0, resettable: Vec::new() });
        let state = SharedState::default();
        state.lock().layouts = Some((position(1, since), BTreeMap::from([(table.clone(), layout)])));
        Feed { decoder: EventDecoder::new(state, &BTreeSet::from([table]), false, position(1, 100)), end: 100 }
    }

    fn send(&mut self, kind: u8, data: &[u8]) -> Result<(), LogError> {
        self.end += 10;
        self.decoder.read(&RawEvent { kind, flags: 0, end: self.end, data })
    }

    fn send_hex(&mut self, kind: u8, hex: &str) {
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        self.send(kind, &(0..hex.len()).step_by(2).map(byte).collect::<Vec<u8>>()).unwrap();
    }

    fn statement(&mut self, text: &str) {
        let header = [0, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0];
        self.send(QUERY, &[header.as_slice(), b"shop\0".as_slice(), text.as_bytes()].concat()).unwrap();
    }

    /// The first statement of a transaction.
    fn begin(&mut self, text: &str) {
        self.send(ANONYMOUS_GTID, &[]).unwrap();
        self.statement(text);
    }

    fn insert(&mut self) {
        self.begin("BEGIN");
        self.send_hex(TABLE_MAP, MARIADB_MAP);
        self.send_hex(23, MARIADB_INSERT);
        self.send(XID, &[]).unwrap();
    }

    /// The events so far, without progress.
    fn kinds(&mut self) -> Vec<&'static str> {
        let kind = |event: LogEvent| match event {
            LogEvent::Row(_) => Some("row"),
            LogEvent::Table(_) => Some("table"),
            LogEvent::Everything => Some("everything"),
            LogEvent::SchemaChanged => Some("schema"),
            LogEvent::Commit(_) => Some("commit"),
            LogEvent::Progress(_) => None,
        };
        self.decoder.ready.drain(..).filter_map(kind).collect()
    }

    fn row(&mut self) -> RowChange {
        let row = |event: LogEvent| if let LogEvent::Row(row) = event { Some(row) } else { None };
        self.decoder.ready.drain(..).find_map(row).unwrap()
    }
}

fn value(text: &str) -> Cell {
    Cell::Value(text.as_bytes().to_vec())
}

#[test]
fn a_row_is_split_by_the_log_and_converted_by_the_catalog() {
    let mut feed = Feed::new(&ENCODINGS, 100);
    feed.insert();
    let cells = feed.row().new.unwrap();
    assert_eq!(cells[..3], [value("4000000000"), value("é€"), value("ab")]);
    assert_eq!(cells[10..14], [value("-2"), value("t"), Cell::Unknown, Cell::Null]);
    assert_eq!(cells[16..], [Cell::Value(1.5_f64.to_le_bytes().to_vec()), Cell::Null]);
}

#[test]
fn minimal_images_and_differences_of_json_say_what_they_lack() {
    let mut feed = Feed::new(&ENCODINGS, 100);
    feed.begin("BEGIN");
    feed.send_hex(TABLE_MAP, MYSQL_MAP);
    feed.send_hex(39, MYSQL_UPDATE);
    let row = feed.row();
    assert_eq!(row.old.unwrap()[..2], [value("4000000000"), Cell::Unknown]);
    assert_eq!(row.new.unwrap()[7..11], [Cell::Unchanged, Cell::Unknown, Cell::Unchanged, value("3")]);
}

#[test]
fn a_catalog_describes_only_the_rows_between_its_reading_and_the_next_ddl() {
    let mut feed = Feed::new(&ENCODINGS, 150);
    feed.insert();
    feed.insert();
    assert_eq!(feed.kinds(), ["table", "commit", "row", "commit"]);
    feed.begin("ALTER TABLE other ADD a INT");
    feed.insert();
    assert_eq!(feed.kinds(), ["schema", "commit", "row", "commit"]);
    feed.begin("ALTER TABLE p MODIFY m INT FIRST");
    feed.insert();
    assert_eq!(feed.kinds(), ["table", "schema", "commit", "table", "commit"]);
}

#[test]
fn another_number_of_columns_has_the_catalog_read_once() {
    let mut feed = Feed::new(&ENCODINGS[..17], 100);
    feed.insert();
    feed.insert();
    assert_eq!(feed.kinds(), ["table", "schema", "commit", "table", "commit"]);
}

#[test]
fn the_commit_of_an_xa_transaction_changes_its_tables_again() {
    let mut feed = Feed::new(&ENCODINGS, 100);
    feed.begin("XA START X'61',X'',1");
    feed.send_hex(TABLE_MAP, MARIADB_MAP);
    feed.send_hex(23, MARIADB_INSERT);
    feed.statement("XA END X'61',X'',1");
    feed.send(XA_PREPARE, &[0]).unwrap();
    feed.begin("XA COMMIT X'61',X'',1");
    feed.begin("XA COMMIT X'62',X'',1");
    assert_eq!(feed.kinds(), ["row", "commit", "table", "commit", "everything", "commit"]);
}

#[test]
fn what_cannot_be_read_is_never_passed_over() {
    let mut feed = Feed::new(&ENCODINGS, 100);
    assert!(matches!(feed.send(200, &[]), Err(LogError::Unreadable(_))));
    assert!(matches!(feed.send(QUERY, &[0; 5]), Err(LogError::Unreadable(_))));
    feed.begin("BEGIN");
    feed.send_hex(TABLE_MAP, MARIADB_MAP);
    feed.send_hex(23, &MARIADB_INSERT[..60]);
    feed.send(XID, &[]).unwrap();
    assert_eq!(feed.kinds(), ["table", "commit"]);
    feed.send(ANONYMOUS_GTID, &[]).unwrap();
    feed.send(COMPRESSED_TRANSACTION, &[]).unwrap();
    assert!(matches!(feed.send(HEARTBEAT, b"log.000001"), Err(LogError::Unreadable(_))));
}

#[test]
fn offsets_go_on_beyond_32_bits() {
    let mut feed = Feed::new(&ENCODINGS, 100);
    for end in [1 << 30, 2 << 30, 3 << 30, 7] {
        feed.decoder.read(&RawEvent { kind: 29, flags: 0, end, data: &[] }).unwrap();
    }
    assert_eq!(feed.decoder.position(), position(1, (1 << 32) + 7));
}

#[test]
fn a_position_that_overflows_is_an_error() {
    let rotation = |offset: u64, file: u64| [&offset.to_le_bytes(), format!("log.{file}").as_bytes()].concat();
    let mut feed = Feed::new(&ENCODINGS, 100);
    feed.send(ROTATE, &rotation(u64::MAX, u64::MAX)).unwrap();
    feed.decoder.read(&RawEvent { kind: ROTATE, flags: ARTIFICIAL, end: 0, data: &rotation(4, 0) }).unwrap();
    assert!(matches!(feed.send(XID, &[]), Err(LogError::Unreadable(_))));
}
