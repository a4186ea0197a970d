//! Shows commands to connections in `MONITOR` mode.

use super::Call;
use crate::gate;
use larder_engine::command_info::CommandInfo;
use larder_engine::row::Flags;
use larder_engine::session::Session;

impl Call<'_> {
    /// Sends a command to connections in `MONITOR` mode, if any.
    pub fn show_to_monitors(&self, info: &CommandInfo, session: &Session) {
        if self.engine.monitors.count() > 0 {
            self.send_to_monitors(info, session.db, &session.client.address.monitor_text());
        }
    }

    /// Like [`Call::show_to_monitors`], for a command that comes from a script.
    pub fn show_to_monitors_as(&self, info: &CommandInfo, db: usize, from: &str) {
        if self.engine.monitors.count() > 0 {
            self.send_to_monitors(info, db, from);
        }
    }

    #[cold]
    fn send_to_monitors(&self, info: &CommandInfo, db: usize, from: &str) {
        if info.row.flags.contains(Flags::ADMIN) {
            return;
        }
        let now_us = self.engine.clock.now().as_micros();
        let line = gate::monitor_line(now_us, db, from, gate::redacted(info, self.words));
        let output_max = self.engine.tuning.pubsub_output().hard;
        for client in self.engine.monitors.all() {
            if !client.is_killed() {
                self.engine.enforce_output_limit(output_max, &client, client.send(&line));
            }
        }
    }
}
