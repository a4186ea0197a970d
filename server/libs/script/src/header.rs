//! The flags of a script, and the shebang line that sets them: `#!lua flags=no-writes,allow-stale`.

/// The flags of a script or function.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScriptHeader {
    /// Whether there is a shebang line, as in every library. Scripts without one behave as before Redis had flags.
    pub is_there: bool,
    /// The length of the line without its line break. Lua starts to parse, and to count lines, after it.
    pub len: usize,
    /// The script does not write, and may run where writes are not allowed.
    pub no_writes: bool,
    /// The script may run when memory is full.
    pub allow_oom: bool,
    /// The script may run on a replica that has lost its primary.
    pub allow_stale: bool,
    /// The script must not run in a cluster.
    pub no_cluster: bool,
    /// The keys may be in different slots.
    pub allow_cross_slot_keys: bool,
}

impl ScriptHeader {
    /// Parses the shebang line of a script.
    ///
    /// # Errors
    ///
    /// Redis's error for the line, with its code.
    pub fn parse(text: &[u8]) -> Result<ScriptHeader, Vec<u8>> {
        if !text.starts_with(b"#!") {
            return Ok(ScriptHeader::default());
        }
        let Some(len) = text.iter().position(|&byte| byte == b'\n') else {
            return Err(b"ERR Invalid script shebang".to_vec());
        };
        let mut words = text[..len].split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        let engine = words.next().unwrap_or_default();
        if engine != b"#!lua" {
            return Err([b"ERR Unexpected engine in script shebang: ", engine].concat());
        }
        let mut header = ScriptHeader { is_there: true, len, ..ScriptHeader::default() };
        for word in words {
            let Some(flags) = word.strip_prefix(b"flags=") else {
                return Err([b"ERR Unknown lua shebang option: ", word].concat());
            };
            for flag in flags.split(|&byte| byte == b',').filter(|flag| !flag.is_empty()) {
                if !header.set(flag) {
                    return Err([b"ERR Unexpected flag in script shebang: ", flag].concat());
                }
            }
        }
        Ok(header)
    }

    /// Sets the flag with this name. Returns false if there is none.
    pub fn set(&mut self, name: &[u8]) -> bool {
        let flag = self.flags_mut().into_iter().find(|(known, _)| known.as_bytes() == name);
        flag.map(|(_, flag)| *flag = true).is_some()
    }

    /// The names of the flags that are set.
    pub fn flags(mut self) -> impl Iterator<Item = &'static str> {
        self.flags_mut().map(|(name, flag)| flag.then_some(name)).into_iter().flatten()
    }

    fn flags_mut(&mut self) -> [(&'static str, &mut bool); 5] {
        [
            ("no-writes", &mut self.no_writes),
            ("allow-oom", &mut self.allow_oom),
            ("allow-stale", &mut self.allow_stale),
            ("no-cluster", &mut self.no_cluster),
            ("allow-cross-slot-keys", &mut self.allow_cross_slot_keys),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(text: &str) -> String {
        ScriptHeader::parse(text.as_bytes())
            .map_or_else(|why| String::from_utf8(why).unwrap(), |header| format!("{header:?}"))
    }

    #[test]
    fn flags_are_parsed() {
        assert_eq!(ScriptHeader::parse(b"return 1"), Ok(ScriptHeader::default()));
        let header = ScriptHeader { is_there: true, len: 5, ..ScriptHeader::default() };
        assert_eq!(ScriptHeader::parse(b"#!lua\nreturn 1"), Ok(header));
        let header = ScriptHeader { len: 35, no_writes: true, allow_oom: true, ..header };
        assert_eq!(ScriptHeader::parse(b"#!lua  flags=no-writes,allow-oom,  \nreturn 1"), Ok(header));
    }

    #[test]
    fn errors_match_redis() {
        assert_eq!(refused("#!lua"), "ERR Invalid script shebang");
        assert_eq!(refused("#!python\n"), "ERR Unexpected engine in script shebang: #!python");
        assert_eq!(refused("#!lua name=x\n"), "ERR Unknown lua shebang option: name=x");
        assert_eq!(refused("#!lua flags=fast\n"), "ERR Unexpected flag in script shebang: fast");
    }
}
