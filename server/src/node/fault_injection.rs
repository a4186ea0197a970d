//! Fault injection for tests: `DEBUG MOVE-STOP` pauses slot moves after a step, so that a test can interrupt them
//! there.

use crate::net::slot_mover::SlotMoveStep;
use larder_engine::Engine;
use larder_request::error_reply::ErrorReply;
use std::sync::Mutex;
use std::time::Duration;

/// How often a paused move checks whether to continue.
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// The steps by their names in `DEBUG MOVE-STOP`.
const STEPS: &[(&str, SlotMoveStep)] = &[
    ("cleared", SlotMoveStep::Cleared),
    ("copied", SlotMoveStep::Copied),
    ("confirmed", SlotMoveStep::Confirmed),
    ("held", SlotMoveStep::WritesHeld),
    ("brought", SlotMoveStep::CaughtUp),
    ("asked", SlotMoveStep::EndRequested),
    ("handed-over", SlotMoveStep::HandedOver),
];

/// The step after which slot moves pause. There is none by default.
#[derive(Default)]
pub(super) struct SlotMoveBreakpoint(Mutex<Option<SlotMoveStep>>);

impl SlotMoveBreakpoint {
    /// Selects a step by its name. `off` resumes paused moves.
    ///
    /// # Errors
    ///
    /// The reply to a client that names an unknown step.
    pub(super) fn set(&self, name: &str) -> Result<(), ErrorReply> {
        let step = STEPS.iter().find(|(known, _)| *known == name).map(|(_, step)| *step);
        if step.is_none() && name != "off" {
            let names: Vec<&str> = STEPS.iter().map(|(name, _)| *name).collect();
            return Err(ErrorReply::owned(format!(
                "ERR '{name}' is not a step of a slot move: {}, or off",
                names.join(", ")
            )));
        }
        *self.0.lock().expect("no holder of this lock panics") = step;
        Ok(())
    }

    /// Returns at once, unless this step is selected. `target` is the address of the node that gets the slots.
    pub(super) fn pass(&self, engine: &Engine, step: SlotMoveStep, target: &str) {
        let is_paused =
            || *self.0.lock().expect("no holder of this lock panics") == Some(step) && !engine.is_stopping();
        if is_paused() {
            tracing::warn!("DEBUG MOVE-STOP: the move to {target} is paused after {step:?}");
        }
        while is_paused() {
            std::thread::sleep(CHECK_EVERY);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::Node;
    use larder_config::NodeConfig;
    use larder_pipeline::testing::TestClient;
    use std::io::{BufRead, BufReader, Write};
    use std::sync::atomic::AtomicBool;
    use std::sync::atomic::Ordering::SeqCst;

    #[test]
    fn a_move_pauses_after_the_selected_step_alone() {
        let (client, breakpoint) = (TestClient::new(), SlotMoveBreakpoint::default());
        breakpoint.set("copied").unwrap();
        breakpoint.pass(&client.node, SlotMoveStep::Cleared, "target:1");
        let is_resumed = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let paused = scope.spawn(|| {
                breakpoint.pass(&client.node, SlotMoveStep::Copied, "target:1");
                is_resumed.load(SeqCst)
            });
            is_resumed.store(true, SeqCst);
            breakpoint.set("off").unwrap();
            assert!(paused.join().unwrap());
        });
    }

    #[test]
    fn debug_selects_steps_by_name() {
        let settings = [("maxmemory", "64mb"), ("enable-debug-command", "yes")];
        let node = Node::start(NodeConfig::embedded(settings).unwrap()).unwrap();
        let mut stream = BufReader::new(node.connector().connect().unwrap());
        let names = "cleared, copied, confirmed, held, brought, asked, handed-over, or off";
        let unknown = format!("-ERR 'x' is not a step of a slot move: {names}");
        for (step, expected) in [("held", "+OK"), ("x", &unknown), ("OFF", "+OK")] {
            stream.get_mut().write_all(format!("DEBUG MOVE-STOP {step}\r\n").as_bytes()).unwrap();
            let mut reply = String::new();
            stream.read_line(&mut reply).unwrap();
            assert_eq!(reply.trim_end(), expected);
        }
    }
}
