//! Reports commands that took long: to the slow log, the latency monitor and traces.

use super::Call;
use crate::gate;
use larder_engine::command_info::CommandInfo;
use larder_engine::row::Flags;
use larder_engine::session::Session;

impl Call<'_> {
    #[cold]
    pub fn record_slow_command(&self, info: &CommandInfo, session: &Session, nanos: u64) {
        let tuning = &self.engine.tuning;
        let micros = nanos / 1000;
        let time_s = self.context.now_ms / 1000;
        if tuning.is_slow(micros) && !info.row.flags.contains(Flags::SKIP_SLOWLOG) {
            export_span(info, session, nanos);
            let address = session.client.address.to_string();
            let name = session.client.names().name;
            self.engine.slowlog.add(
                tuning.slowlog_len_max(),
                time_s,
                micros,
                gate::redacted(info, self.words),
                address,
                name,
            );
        }
        let threshold = tuning.latency_threshold_ms();
        if threshold > 0 && micros / 1000 >= threshold {
            let event = if info.row.flags.contains(Flags::FAST) { "fast-command" } else { "command" };
            self.engine.latency.add(event, time_s, micros / 1000);
        }
    }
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
