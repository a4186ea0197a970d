//! Trouble that leaves a node ready, in the words of the dashboard and `larder top`.

/// Something that makes requests fail, or values outdated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// What is wrong, in a few words.
    pub title: String,
    /// What follows from it, or what to do.
    pub detail: String,
}

impl Trouble {
    pub fn new(title: impl Into<String>, detail: impl Into<String>) -> Trouble {
        Trouble { title: title.into(), detail: detail.into() }
    }
}

/// The trouble that a reply of `INFO origins` shows.
pub fn origin_trouble(info: &str) -> Vec<Trouble> {
    let mut found = Vec::new();
    for (field, value) in info.lines().filter_map(|line| line.rsplit_once(':')) {
        if field.ends_with("origins_file_ok") && value == "0" {
            let detail = "The last valid version still applies. The log names the line.";
            found.push(Trouble::new("the origins file has a mistake", detail));
        }
        let Some(origin) = field.strip_prefix("larder_origin_") else { continue };
        let number = |wanted: &str| {
            let field = larder_base::info::parts(value).find(|(name, _)| *name == wanted);
            field.and_then(|(_, count)| count.parse::<u64>().ok()).unwrap_or(0)
        };
        let is_set = |wanted: &str| number(wanted) > 0;
        if is_set("breaker_open") {
            let detail = "Its circuit breaker is open: misses fail or get stale values. The log has the cause.";
            found.push(Trouble::new(format!("origin {origin} is down"), detail));
        } else if is_set("rules_suspended") {
            let detail = "Their circuit breakers are open: misses fail or get stale values. The log has the cause.";
            found.push(Trouble::new(format!("origin {origin} has suspended rules"), detail));
        }
        if is_set("listens") && !is_set("listening") {
            let detail = "No notifications of changes arrive. The log has the cause.";
            found.push(Trouble::new(format!("the listener of origin {origin} is down"), detail));
        }
        if is_set("captures") {
            found.extend(capture_trouble(info, origin, number));
        }
    }
    found
}

/// The trouble of an origin with `capture`. `number` finds a field of its line.
fn capture_trouble(info: &str, origin: &str, number: impl Fn(&str) -> u64) -> Vec<Trouble> {
    let cause = |field: &str| {
        let start = format!("{field}_{origin}:");
        let text = info.lines().find_map(|line| line.strip_prefix(&start));
        text.map_or_else(|| "The log has the cause.".to_owned(), |it| format!("Cause: {}.", it.trim_end_matches('.')))
    };
    let seconds = |field: &str| number(field) as f64 / 1000.0;
    let mut found = Vec::new();
    if number("capturing") == 0 {
        let detail =
            format!("Values older than a second are loaded again when they are read. {}", cause("larder_capture"));
        found.push(Trouble::new(format!("capture of origin {origin} is down"), detail));
    } else if number("capture_lag_ms") > number("capture_lag_max_ms") / 2 {
        let title = format!("capture of origin {origin} lags by {:.1} s", seconds("capture_lag_ms"));
        let detail =
            format!("Changes arrive late. Beyond {} s, reads load their values again.", seconds("capture_lag_max_ms"));
        found.push(Trouble::new(title, detail));
    }
    if number("capture_unfollowed") > 0 {
        let detail = format!("Their values last a second. {}", cause("larder_unfollowed"));
        found.push(Trouble::new(format!("origin {origin} has rules that cannot be followed"), detail));
    }
    if number("audit_alarm") > 0 {
        let detail = format!(
            "It has removed {} since the start, the last within ten minutes. The log names keys.",
            number("audit_differences")
        );
        found.push(Trouble::new(format!("the audit of origin {origin} found wrong values"), detail));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn titles(lines: &[&str]) -> Vec<String> {
        origin_trouble(&(lines.join("\r\n") + "\r\n")).into_iter().map(|trouble| trouble.title).collect()
    }

    #[test]
    fn working_origins_are_no_trouble() {
        let lines = [
            "# Origins",
            "origins_file_ok:1",
            "larder_origin_old:breaker_open=0,listening=0,errors_breaker_open=7",
            "larder_origin_db:breaker_open=0,listens=1,listening=1,rules_suspended=0",
        ];
        assert!(titles(&lines).is_empty());
    }

    #[test]
    fn capture_is_trouble_if_it_is_down_late_incomplete_or_wrong() {
        let lines = [
            "larder_origin_fine:captures=1,capturing=1,capture_lag_ms=200,capture_lag_max_ms=5000,audit_differences=3",
            "larder_origin_plain:captures=0,capturing=0",
            "larder_origin_a:captures=1,capturing=0,capture_lag_ms=9000,capture_lag_max_ms=5000",
            "larder_capture_a:wal_level is replica: set it to logical",
            "larder_origin_b:captures=1,capturing=1,capture_lag_ms=3200,capture_lag_max_ms=5000",
            "larder_origin_c:captures=1,capturing=1,capture_unfollowed=2,audit_alarm=1",
        ];
        let expected = [
            "capture of origin a is down",
            "capture of origin b lags by 3.2 s",
            "origin c has rules that cannot be followed",
            "the audit of origin c found wrong values",
        ];
        assert_eq!(titles(&lines), expected);
        assert!(origin_trouble(&lines.join("\r\n"))[0].detail.ends_with("wal_level is replica: set it to logical."));
    }

    #[test]
    fn breakers_listeners_and_the_file_are_named() {
        let lines = [
            "origins_file_ok:0",
            "larder_origin_db:breaker_open=1,rules_suspended=2,listens=1,listening=0",
            "larder_origin_api:breaker_open=0,rules_suspended=10",
        ];
        let expected = [
            "the origins file has a mistake",
            "origin db is down",
            "the listener of origin db is down",
            "origin api has suspended rules",
        ];
        assert_eq!(titles(&lines), expected);
    }
}
