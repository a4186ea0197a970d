//! Texts that are passed to the operating system: lists of CPUs, OOM scores and a source address.

use super::row::Setting;
use super::value::SettingValue;
use std::net::IpAddr;

/// CPUs have lower numbers than this, which is the size of the system's `cpu_set_t`.
const CPUS_MAX: usize = 1024;

/// Why a value cannot be used. `None` if it can.
pub(super) fn problem(row: &Setting, value: &SettingValue) -> Option<&'static str> {
    let SettingValue::Text(text) = value else { return None };
    match row.name {
        "bind-source-addr" if !text.is_empty() && text.parse::<IpAddr>().is_err() => {
            Some("expected an IP address of this machine")
        }
        "oom-score-adj-values" if oom_scores(text).is_none() => Some("expected three numbers from -2000 to 2000"),
        "server_cpulist" if !text.is_empty() && cpu_list(text).is_none() => {
            Some("expected numbers of CPUs, such as 0,2,4-7 or 0-15:2")
        }
        _ => None,
    }
}

/// The scores of `oom-score-adj-values`: for a primary, for a replica, and for the child processes of Redis.
pub fn oom_scores(text: &str) -> Option<[i32; 3]> {
    let score = |word: &str| word.parse::<i32>().ok().filter(|score| (-2000..=2000).contains(score));
    text.split_ascii_whitespace().map(score).collect::<Option<Vec<i32>>>()?.try_into().ok()
}

/// The CPUs in a list such as `0,2,4-7`. A range may have a step, as in `0-15:2`. All are below 1024.
pub fn cpu_list(text: &str) -> Option<Vec<usize>> {
    let number = |word: &str| word.trim().parse::<usize>().ok().filter(|number| *number < CPUS_MAX);
    let mut cpus = Vec::new();
    for part in text.split(',') {
        let (range, step) = part.split_once(':').unwrap_or((part, "1"));
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let range = Some(number(first)?..=number(last)?).filter(|range| !range.is_empty())?;
        cpus.extend(range.step_by(number(step).filter(|step| *step > 0)?));
    }
    Some(cpus)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_of_cpus_have_ranges_and_steps() {
        assert_eq!(cpu_list("0,2-3,8-13:2"), Some(vec![0, 2, 3, 8, 10, 12]));
        for text in ["", "a", "3-1", "0-7:0", "1024", "1,"] {
            assert_eq!(cpu_list(text), None, "{text}");
        }
    }
}
