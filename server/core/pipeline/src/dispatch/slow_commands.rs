//! Reports commands that took long to the slow log, the latency monitor and traces, and large ones to `COMMANDLOG`.

use super::Call;
use crate::gate;
use larder_engine::command_info::CommandInfo;
use larder_engine::row::Flags;
use larder_engine::session::Session;
use larder_request::words::RequestWords;

/// The most bytes that RESP adds to a word, or to the start of a request.
const FRAMING_MAX: usize = 16;

impl Call<'_> {
    #[cold]
    pub fn record_slow_command(&self, info: &CommandInfo, session: &Session, nanos: u64) {
        self.log_if_slow(info, session, nanos);
        let (threshold, millis) = (self.engine.tuning.latency_threshold_ms(), nanos / 1_000_000);
        if threshold > 0 && millis >= threshold {
            let event = if info.row.flags.contains(Flags::FAST) { "fast-command" } else { "command" };
            self.engine.latency.add(event, self.context.now_ms / 1000, millis);
        }
    }

    /// Adds a command to the logs of large requests and replies, if it reaches their thresholds.
    #[inline]
    pub fn log_if_large(&self, info: &CommandInfo, session: &Session, reply_len: usize) {
        let bytes_max = reply_len + self.words.byte_len() + FRAMING_MAX * (self.words.len() + 1);
        if bytes_max as u64 >= self.engine.tuning.large_bytes() {
            self.log_sizes(info, session, reply_len);
        }
    }

    #[cold]
    fn log_sizes(&self, info: &CommandInfo, session: &Session, reply_len: usize) {
        if info.row.flags.contains(Flags::SKIP_SLOWLOG) {
            return;
        }
        let engine = self.engine;
        let settings = &engine.settings;
        for (log, bytes, threshold, len_max) in [
            (
                &engine.large_requests,
                encoded_len(self.words) as u64,
                settings.commandlog_request_larger_than(),
                settings.commandlog_large_request_max_len(),
            ),
            (
                &engine.large_replies,
                reply_len as u64,
                settings.commandlog_reply_larger_than(),
                settings.commandlog_large_reply_max_len(),
            ),
        ] {
            if u64::try_from(threshold).is_ok_and(|threshold| bytes >= threshold) {
                let address = session.client.address.to_string();
                let words = gate::redacted(info, self.words);
                log.add(
                    engine.tuning.command_log_limits(len_max),
                    self.context.now_ms / 1000,
                    bytes,
                    words,
                    address,
                    session.client.names().name,
                );
            }
        }
    }

    /// Adds a slow command to the slow log and to traces.
    pub(super) fn log_if_slow(&self, info: &CommandInfo, session: &Session, nanos: u64) {
        let tuning = &self.engine.tuning;
        let micros = nanos / 1000;
        if tuning.is_slow(micros) && !info.row.flags.contains(Flags::SKIP_SLOWLOG) {
            export_span(info, session, nanos);
            let address = session.client.address.to_string();
            let name = session.client.names().name;
            self.engine.slowlog.add(
                tuning.command_log_limits(self.engine.settings.slowlog_max_len()),
                self.context.now_ms / 1000,
                micros,
                gate::redacted(info, self.words),
                address,
                name,
            );
        }
    }
}

/// The bytes of a request in RESP.
fn encoded_len(words: RequestWords<'_>) -> usize {
    let head = |number: usize| "*\r\n".len() + number.checked_ilog10().unwrap_or(0) as usize + 1;
    head(words.len()) + words.iter().map(|word| head(word.len()) + word.len() + "\r\n".len()).sum::<usize>()
}

/// The fields follow OpenTelemetry's conventions for databases. Arguments are left out, since they may be personal data.
fn export_span(info: &CommandInfo, session: &Session, nanos: u64) {
    let operation = || info.name.replace('|', " ").to_uppercase();
    let _span = tracing::info_span!(
        "command",
        otel.name = operation(),
        otel.kind = "server",
        db.system.name = "redis",
        db.operation.name = operation(),
        db.namespace = %session.db,
        client.address = session.client.address.host(),
        larder.client.name = String::from_utf8(session.client.names().name).ok().filter(|name| !name.is_empty()),
        elapsed_ns = i64::try_from(nanos).unwrap_or(i64::MAX),
    );
}
