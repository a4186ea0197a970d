//! Random rules and named queries, with all their keys.

use super::schema::{Domain, GENERATED, Schema};
use larder_client::resp::Reply;
use larder_testing::Random;
use larder_tests::database::TextRow;
use serde_json::Value;

/// The shapes of queries. `$A` and `$B` are relations, and `$COLUMNS` are some columns of `a`. Each placeholder is named
/// for the column whose values it takes. Every result has a defined order.
const SHAPES: &[&str] = &[
    BY_KEY,
    BY_KEY,
    BY_KEY,
    "SELECT $COLUMNS FROM $A a WHERE a.grp = {grp} ORDER BY a.id",
    "SELECT $COLUMNS FROM $A a WHERE {label} = a.label ORDER BY a.id",
    "SELECT $COLUMNS FROM $A a WHERE a.parent = {id} ORDER BY a.id",
    "SELECT $COLUMNS FROM $A a WHERE a.label = {label} AND a.amount = {amount} ORDER BY a.id",
    "SELECT $COLUMNS FROM $A a WHERE a.grp = {grp} AND a.amount >= {amount} ORDER BY a.id",
    "SELECT $COLUMNS FROM $A a WHERE a.id = {id} OR a.amount = 3 ORDER BY a.id",
    "SELECT $COLUMNS FROM $A a WHERE a.id + 1 = {id}",
    "SELECT $COLUMNS FROM $A a WHERE a.label = {label} ORDER BY a.amount DESC, a.id LIMIT 2",
    "SELECT $COLUMNS FROM $A a WHERE a.grp = {grp} AND a.parent IS NOT NULL ORDER BY a.id DESC LIMIT 1 OFFSET 1",
    "SELECT a.id AS c0, b.label AS c1 FROM $A a JOIN $B b ON b.id = a.parent AND b.amount = {amount} \
     WHERE a.amount = {amount} AND a.label <> 'tea' ORDER BY a.id LIMIT 2",
    "SELECT count(*) AS c0 FROM $A a WHERE a.grp = {grp}",
    "SELECT count(*) AS c0 FROM $A a WHERE a.amount = {amount} AND (a.label IN ('tea', '7') OR a.parent IS NULL)",
    "SELECT a.amount AS c0, sum(a.id) AS c1 FROM $A a WHERE a.label = {label} GROUP BY a.amount ORDER BY 1",
    "SELECT $COLUMNS, b.label AS c9 FROM $A a JOIN $B b ON b.id = a.parent WHERE a.id = {id}",
    "SELECT $COLUMNS, b.amount AS c9 FROM $A a JOIN $B b ON b.id = a.parent WHERE b.id = {id} ORDER BY a.id",
    "SELECT $COLUMNS, b.amount AS c9 FROM $A a JOIN $A b ON b.id = a.parent WHERE a.id = {id}",
    "SELECT $COLUMNS, b.id AS c8, c.amount AS c9 FROM $A a LEFT JOIN $B b ON b.id = a.parent \
     LEFT JOIN $A c ON c.id = b.parent WHERE a.id = {id}",
    "SELECT a.id AS c0, b.id AS c1 FROM $A a JOIN $A b ON b.label = a.label WHERE a.id = {id} ORDER BY b.id",
    "SELECT a.id AS c0, b.id AS c1 FROM $A a LEFT JOIN $B b ON b.parent = a.id WHERE a.label = {label} ORDER BY 1, 2",
    "SELECT $COLUMNS FROM $A a WHERE lower(a.label) = lower({label}) ORDER BY a.id",
    "SELECT a.id AS c0, b.id AS c1 FROM $A a LEFT JOIN $B b ON b.id = a.parent AND a.amount = {amount} ORDER BY a.id",
    "SELECT $COLUMNS FROM $A a WHERE a.parent IN (SELECT b.id FROM $B b WHERE b.label = {label}) ORDER BY a.id",
    "SELECT $COLUMNS FROM $A a WHERE a.id = {id} AND NOT EXISTS (SELECT 1 FROM $B b WHERE b.parent = a.id)",
    "SELECT $COLUMNS, (SELECT count(*) FROM $A b WHERE b.amount = a.amount) AS c9 FROM $A a WHERE a.id = {id}",
    "SELECT a.id AS c0 FROM (SELECT id FROM $A ORDER BY amount, id LIMIT 5) a WHERE a.id = {id}",
    "SELECT a.place AS c0 FROM (SELECT id, rank() OVER (ORDER BY amount) AS place FROM $A) a WHERE a.id = {id}",
    "SELECT a.id AS c0 FROM $A a WHERE a.amount = {amount} UNION ALL SELECT b.id FROM $B b WHERE b.amount = 0 ORDER BY 1",
    "WITH a AS (SELECT id, amount FROM $A WHERE label = {label}) SELECT max(amount) AS c0 FROM a",
];
const BY_KEY: &str = "SELECT $COLUMNS FROM $A a WHERE a.id = {id}";

/// The fields of a rule besides its query. Each row has alternatives.
const FIELDS: &[&[&str]] = &[
    &["on-change = 'invalidate'", "on-change = 'refresh'"],
    &[
        "ttl = '24h'",
        "ttl = '24h'\nstale-while-revalidate = '1h'",
        "ttl = '24h'\nstale-while-revalidate = '1h'\nsoft-ttl = '2s'",
        "ttl = '1s'",
        "ttl = '1s'\nstale-while-revalidate = '1h'",
    ],
    &["negative-ttl = '24h'", "negative-ttl = '24h'", "negative-ttl = '1s'"],
    &["", "stale-if-error = '1h'"],
    &["", "early-refresh = 2"],
    &["", "ttl-jitter = 10"],
    &["", "origin-concurrency = 2"],
    &["", "lease-time = '20s'"],
    &["", "back-off = '10ms'"],
    &["", "tags = ['all']"],
    &["", "max-size = '64kb'"],
];

/// The ends of the fields above that let keys expire during a run.
const SHORT_TTLS: [&str; 2] = ["ttl = '1s'", "ttl = '2s'"];

pub struct Key {
    pub name: String,
    /// Its query, with values in place of the placeholders.
    pub query: String,
    /// The index of its section.
    pub section: usize,
}

/// The sections of an origins file, and their keys.
#[derive(Default)]
pub struct Queries {
    pub sections: Vec<String>,
    pub keys: Vec<Key>,
    /// The prefixes of the rules whose keys never expire during a run, and the number of those keys.
    pub lasting_prefixes: Vec<String>,
    pub lasting_keys: usize,
}

impl Queries {
    /// Each shape on random relations, each table by its key, and the generated column.
    pub fn random(schema: &Schema, random: &mut Random) -> Queries {
        let mut queries = Queries::default();
        for shape in SHAPES {
            let relation = random.below(schema.relations.len());
            queries.add(shape, relation, schema, random);
        }
        (0..schema.relations.len()).for_each(|relation| queries.add(BY_KEY, relation, schema, random));
        queries.add("SELECT a.id AS c0 FROM $A a WHERE a.twice = {amount} ORDER BY a.id", GENERATED, schema, random);
        queries.add("SELECT a.twice AS c0 FROM $A a WHERE a.id = {id}", GENERATED, schema, random);
        queries
    }

    fn add(&mut self, shape: &str, relation: usize, schema: &Schema, random: &mut Random) {
        let first = &schema.relations[relation];
        let second = &schema.relations[random.below(schema.relations.len())];
        let mut columns = vec!["a.id AS c0"];
        let others = ["a.amount AS c1", "a.label AS c2", "a.parent AS c3", "substr(a.note, 1, 9) AS c4"];
        columns.extend(others.into_iter().filter(|_| random.percent(50)));
        let query =
            shape.replace("$COLUMNS", &columns.join(", ")).replace("$A", &first.name).replace("$B", &second.name);

        let section = self.sections.len();
        let is_named = random.percent(30);
        let name = if is_named { format!("query:{{q{section}}}") } else { format!("r{section}") };
        let mut keys = vec![Key { name: name.clone(), query: query.clone(), section }];
        let mut parts = Vec::new();
        for (part, domain) in
            [("id", Domain::Id), ("grp", first.group), ("label", Domain::Text), ("amount", Domain::Small)]
        {
            let placeholder = format!("{{{part}}}");
            if !query.contains(&placeholder) {
                continue;
            }
            parts.push(match domain {
                Domain::Id | Domain::Small => format!("{part}:int"),
                Domain::Uuid => format!("{part}:uuid"),
                Domain::Text => part.to_owned(),
            });
            let mut longer = Vec::new();
            for value in domain.values() {
                longer.extend(keys.iter().map(|key| Key {
                    name: format!("{}:{value}", key.name),
                    query: key.query.replace(&placeholder, &domain.literal(&value)),
                    section,
                }));
            }
            keys = longer;
        }

        let head = if is_named {
            format!("[query.q{section}]\nargs = {parts:?}")
        } else {
            format!("[[rule]]\npattern = 'r{section}:{{{}}}'", parts.join("}:{"))
        };
        // With `json`, a missing row leaves a negative entry.
        let format = if shape == BY_KEY && random.percent(70) { "json" } else { "rows" };
        let mut fields: Vec<&str> = FIELDS.iter().map(|choices| random.pick(choices)).collect();
        let bulk =
            format!("bulk = \"{}\"", query.replace("SELECT ", "SELECT a.id AS k, ").replace("= {id}", "IN ({id})"));
        if shape == BY_KEY && !is_named && random.percent(50) {
            fields.push(&bulk);
        }
        let fields = fields.join("\n");
        if !SHORT_TTLS.iter().any(|field| fields.contains(field)) {
            self.lasting_prefixes.push(format!("{name}:"));
            self.lasting_keys += keys.len();
        }
        self.keys.append(&mut keys);
        self.sections.push(format!("{head}\norigin = 'shop'\nquery = \"{query}\"\nas = '{format}'\n{fields}\n"));
    }
}

/// The rows in a cached value. `None` if the reply is no such value.
pub fn rows_of(reply: &Reply) -> Option<Vec<TextRow>> {
    let text = |value: &Value| match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    };
    let row = |object: &Value| object.as_object().map(|columns| columns.values().map(text).collect::<TextRow>());
    match reply {
        Reply::Null => Some(Vec::new()),
        Reply::Bulk(bytes) => match serde_json::from_slice::<Value>(bytes).ok()? {
            Value::Array(objects) => objects.iter().map(row).collect(),
            object => Some(vec![row(&object)?]),
        },
        _ => None,
    }
}

/// The value that a client would cache for some rows.
pub fn value_of(rows: &[TextRow]) -> String {
    let object = |row: &TextRow| {
        row.iter().enumerate().map(|(at, text)| (format!("c{at}"), Value::from(text.clone()))).collect()
    };
    Value::Array(rows.iter().map(|row| Value::Object(object(row))).collect()).to_string()
}
