//! `INFO` and `ROLE` of a Sentinel. They may need no login, so they leave out paths and everything about keys.

use crate::commands::sentinel;
use crate::queries::{other_sentinels, replicas};
use larder_base::version::REDIS_VERSION;
use larder_commands::prelude::*;
use larder_commands::server::info::{self, is_requested};
use larder_commands::server::info_text::InfoText;

pub const INFO: Command = Command { run: info, ..info::INFO };

fn info(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let requested: Vec<&[u8]> = args.rest().collect();
    let engine = cx.engine;
    let mut fields = InfoText::default();
    if is_requested("server", true, &requested) {
        let uptime_s = engine.started.elapsed().as_secs();
        fields.section("Server");
        fields.put("redis_version", REDIS_VERSION);
        fields.put("larder_version", env!("CARGO_PKG_VERSION"));
        fields.put("redis_mode", "sentinel");
        fields.put("run_id", &engine.run_id);
        fields.put("tcp_port", cx.session.client.local.port());
        fields.put("uptime_in_seconds", uptime_s);
        fields.put("uptime_in_days", uptime_s / 86_400);
    }
    if is_requested("clients", true, &requested) {
        fields.section("Clients");
        fields.put("connected_clients", engine.clients.len());
        fields.put("maxclients", engine.admission().clients_max);
    }
    if is_requested("sentinel", true, &requested) {
        write_sentinel_section(cx, &mut fields)?;
    }
    // Sentinel sends a plain string also in RESP3.
    cx.reply.text(&fields.text);
    REPLIED
}

fn write_sentinel_section(cx: &Ctx<'_>, fields: &mut InfoText) -> Result<(), ErrorReply> {
    let sentinel = sentinel(cx.engine)?;
    let answer = sentinel.answer();
    fields.section("Sentinel");
    fields.put("sentinel_masters", u8::from(answer.is_ok()));
    fields.put_all(&[
        ("sentinel_tilt", "0"),
        ("sentinel_tilt_since_seconds", "-1"),
        ("sentinel_total_tilt", "0"),
        ("sentinel_running_scripts", "0"),
        ("sentinel_scripts_queue_length", "0"),
        ("sentinel_simulate_failure_flags", "0"),
    ]);
    let Ok(answer) = answer else { return Ok(()) };
    let client = &cx.session.client;
    let primary = &answer.primary;
    let line = format!(
        "name={},status={},address={}:{},slaves={},sentinels={}",
        sentinel.name,
        if primary.down_since_ms.is_some() { "odown" } else { "ok" },
        primary.host,
        primary.forward_port(client.uses_tls()),
        replicas(&answer, client).len(),
        other_sentinels(&answer, client).len() + 1
    );
    fields.put("master0", &line);
    Ok(())
}

pub const ROLE: Command = Command {
    name: "ROLE",
    run: role,
    summary: "Returns the role of a Sentinel, and the name of its primary.",
    since: "2.8.12",
    group: CommandGroup::Server,
    ..COMMAND
};

fn role(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let name = &sentinel(cx.engine)?.name;
    cx.reply.array(2);
    cx.reply.text("sentinel");
    cx.reply.array(1);
    cx.reply.text(name);
    REPLIED
}
