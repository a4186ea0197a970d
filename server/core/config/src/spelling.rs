//! Alternative spellings of values in files, variables and flags. `CONFIG SET` accepts only those of Redis.

use super::kind::SettingKind;
use super::table::Setting;

/// The arguments in Redis's notation. Arguments without another known spelling stay as they are.
pub fn canonical(row: &Setting, args: &[String]) -> Vec<String> {
    match (row.name, row.kind, args) {
        // As in Redis, a list may be in one pair of quotes, which is how `CONFIG GET` returns it.
        (
            _,
            SettingKind::Addresses { .. }
            | SettingKind::Choices { .. }
            | SettingKind::OutputLimits
            | SettingKind::Percentiles { .. }
            | SettingKind::SavePoints,
            [list],
        ) if list.contains(' ') => {
            let words: Vec<String> = list.split_ascii_whitespace().map(str::to_owned).collect();
            canonical(row, &words)
        }
        ("loglevel", _, [level]) => vec![log_level(level).to_owned()],
        // The default file of Redis 2.6 has this. It would be a file of that name now.
        ("logfile", _, [path]) if path == "stdout" => vec![String::new()],
        ("replicaof", _, args) => replica_of(args),
        // Valkey's option for what a primary of a cluster always does before it stops.
        ("shutdown-on-sigint" | "shutdown-on-sigterm", _, args) => {
            let known =
                |word: &String| if word.eq_ignore_ascii_case("failover") { "default".to_owned() } else { word.clone() };
            args.iter().map(known).collect()
        }
        // Valkey 9.2 also names a method. Larder reads those files, and compresses its own as Redis does.
        ("rdbcompression", _, [method]) if ["lzf", "lz4", "zstd"].contains(&method.to_ascii_lowercase().as_str()) => {
            vec!["yes".to_owned()]
        }
        (_, SettingKind::Switch { .. }, [word]) => vec![switch(word).to_owned()],
        (
            _,
            SettingKind::Memory { .. }
            | SettingKind::MemoryOfMachine { .. }
            | SettingKind::MemoryOrPercent
            | SettingKind::MemoryOrAutomatic { .. },
            [size],
        ) => {
            vec![memory_size(size)]
        }
        _ => args.to_vec(),
    }
}

fn switch(word: &str) -> &str {
    match word.to_ascii_lowercase().as_str() {
        "true" | "on" | "1" => "yes",
        "false" | "off" | "0" => "no",
        _ => word,
    }
}

/// The level with the same meaning in other programs.
fn log_level(level: &str) -> &str {
    match level.to_ascii_lowercase().as_str() {
        "trace" => "debug",
        "info" => "notice",
        "warn" | "error" => "warning",
        _ => level,
    }
}

/// Turns `HOST:PORT` into `HOST PORT`, and `no one` into an empty value.
fn replica_of(args: &[String]) -> Vec<String> {
    match args {
        [no, one] if no.eq_ignore_ascii_case("no") && one.eq_ignore_ascii_case("one") => vec![String::new()],
        [address] => match address.rsplit_once(':') {
            Some((host, port)) if !host.is_empty() && !address.contains(' ') => {
                let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
                vec![bare.unwrap_or(host).to_owned(), port.to_owned()]
            }
            _ => args.to_vec(),
        },
        _ => args.to_vec(),
    }
}

/// Turns `2gib` into `2gb`, and `1tb` into `1024gb`.
fn memory_size(size: &str) -> String {
    let digits = size.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = size.split_at(digits);
    match (unit.to_ascii_lowercase().as_str(), number.parse::<u64>()) {
        ("kib", Ok(_)) => format!("{number}kb"),
        ("mib", Ok(_)) => format!("{number}mb"),
        ("gib", Ok(_)) => format!("{number}gb"),
        ("tb" | "tib", Ok(terabytes)) => format!("{}gb", terabytes.saturating_mul(1024)),
        _ => size.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table;

    #[test]
    fn a_list_may_be_one_argument() {
        for (name, list, count) in [
            ("save", "3600 1  300 100", 4),
            ("bind", "127.0.0.1 -::1", 2),
            ("client-output-buffer-limit", "normal 0 0 0", 4),
            ("latency-tracking-info-percentiles", "50 99", 2),
            ("shutdown-on-sigint", "save now", 2),
            ("requirepass", "two words", 1),
            ("user", "two words", 1),
        ] {
            assert_eq!(canonical(table::find(name).unwrap().row(), &[list.to_owned()]).len(), count, "{name}");
        }
    }

    #[test]
    fn other_spellings_are_translated() {
        for (name, written, expected) in [
            ("loglevel", "info", "notice"),
            ("loglevel", "Verbose", "Verbose"),
            ("logfile", "stdout", ""),
            ("rdbcompression", "zstd", "yes"),
            ("logfile", "stdout.log", "stdout.log"),
            ("replicaof", "127.0.0.1:6399", "127.0.0.1 6399"),
            ("replicaof", "[::1]:6399", "::1 6399"),
            ("replicaof", "::1 6399", "::1 6399"),
            ("replicaof", "no one", ""),
            ("shutdown-on-sigterm", "nosave failover", "nosave default"),
            ("appendonly", "True", "yes"),
            ("appendonly", "off", "no"),
            ("appendonly", "perhaps", "perhaps"),
            ("maxmemory", "2GiB", "2gb"),
            ("maxmemory", "2tb", "2048gb"),
            ("maxmemory", "75%", "75%"),
            ("requirepass", "true", "true"),
        ] {
            let row = table::find(name).unwrap().row();
            let args: Vec<String> = match row.kind.takes_many_args() {
                true => written.split(' ').map(str::to_owned).collect(),
                false => vec![written.to_owned()],
            };
            assert_eq!(canonical(row, &args).join(" "), expected, "{name} {written}");
        }
    }
}
