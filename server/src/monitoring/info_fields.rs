//! The fields of `INFO` and `CLUSTER INFO` by name.

use larder_base::info::{self, Info};
use larder_commands::cluster::cluster_info_text;
use larder_commands::server::info::info_text;
use larder_engine::Engine;
use std::collections::HashMap;

/// The sections that metrics are made of. Those with a row per command are read from the engine directly.
const SECTIONS: [&[u8]; 10] =
    [b"server", b"clients", b"memory", b"persistence", b"stats", b"replication", b"cpu", b"cluster", b"rules", b"warm"];

pub struct InfoFields(HashMap<String, String>);

impl InfoFields {
    pub fn read(engine: &Engine) -> InfoFields {
        let mut text = info_text(engine, engine.clock.now_ms(), &SECTIONS);
        if engine.cluster.is_on() {
            text.push_str(&cluster_info_text(engine, engine.cluster.view()));
        }
        InfoFields(Info::new(text).fields().map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    /// The value of a field, or an empty text if it is missing.
    pub fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// The value of a field as a number. A state that is fine counts as 1, and any other state as 0.
    pub fn number(&self, name: &str) -> Option<f64> {
        match self.0.get(name)?.as_str() {
            "ok" | "up" | "yes" => Some(1.0),
            "err" | "fail" | "down" | "no" => Some(0.0),
            text => text.parse().ok(),
        }
    }

    /// The replicas, each as its parts by name: `ip`, `port`, `state`, `offset` and `lag`.
    pub fn replicas(&self) -> Vec<HashMap<&str, &str>> {
        let lines = (0..).map_while(|number| self.0.get(&format!("slave{number}")));
        lines.map(|line| info::parts(line).collect()).collect()
    }
}
