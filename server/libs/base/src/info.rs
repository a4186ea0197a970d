//! Reads the replies to `INFO` and `CLUSTER INFO`: lines of `NAME:VALUE`.

/// The text of such a reply.
#[derive(Clone, Debug, Default)]
pub struct Info(String);

impl Info {
    /// Whether the server is a node of a cluster, also if it has answered on its `forward-port`.
    pub fn is_of_cluster_node(&self) -> bool {
        self.is("cluster_enabled", "1") || self.is("larder_forward_port", "1")
    }

    pub fn new(text: impl Into<String>) -> Info {
        Info(text.into())
    }

    pub fn text(&self) -> &str {
        &self.0
    }

    /// The names and values, in their order.
    pub fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.lines().filter_map(|line| line.split_once(':'))
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.fields().find(|(found, _)| *found == name).map(|(_, value)| value)
    }

    /// Whether a field has this value.
    pub fn is(&self, name: &str, value: &str) -> bool {
        self.get(name) == Some(value)
    }

    /// 0 if the field is missing or is no number.
    pub fn number(&self, name: &str) -> u64 {
        self.get(name).and_then(|value| value.parse().ok()).unwrap_or(0)
    }

    /// The commands that were called, and how often. A subcommand is written like `xgroup|create`.
    pub fn calls(&self) -> impl Iterator<Item = (&str, u64)> {
        self.counts("cmdstat_", "calls")
    }

    /// The databases that have keys, and the number of their keys.
    pub fn databases(&self) -> impl Iterator<Item = (u64, u64)> {
        self.counts("db", "keys").filter_map(|(number, keys)| Some((number.parse().ok()?, keys)))
    }

    /// For each field with a prefix: the rest of its name, and one of its parts.
    fn counts(&self, prefix: &'static str, part: &'static str) -> impl Iterator<Item = (&str, u64)> {
        self.fields().filter_map(move |(name, value)| {
            let name = name.strip_prefix(prefix)?;
            let (_, count) = parts(value).find(|(found, _)| *found == part)?;
            Some((name, count.parse().ok()?))
        })
    }
}

/// The names and values in a field such as `keys=3,expires=0`.
pub fn parts(value: &str) -> impl Iterator<Item = (&str, &str)> {
    value.split(',').filter_map(|part| part.split_once('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_by_their_whole_name() {
        let info = Info::new(
            "# Server\r\nrole_x:1\r\nrole:slave\r\nmaster_host:::1\r\nevicted_keys:7\r\n\r\n\
             cmdstat_xgroup|create:calls=4,usec=9\r\ndb0:keys=3,expires=1\r\ndb12:keys=1,expires=0\r\ndbfilename:dump.rdb\r\n",
        );
        assert!(info.is("role", "slave"));
        assert_eq!([info.get("master_host"), info.get("master")], [Some("::1"), None]);
        assert_eq!(["evicted_keys", "role", "missing"].map(|name| info.number(name)), [7, 0, 0]);
        assert_eq!(info.calls().collect::<Vec<_>>(), [("xgroup|create", 4)]);
        assert_eq!(info.databases().collect::<Vec<_>>(), [(0, 3), (12, 1)]);
    }
}
