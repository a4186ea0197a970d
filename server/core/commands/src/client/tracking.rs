//! `CLIENT TRACKING` and related subcommands.

use super::OWN_CONNECTION;
use crate::*;
use larder_engine::tracking::TrackingOptions;
use larder_operations::tracking;

pub const CACHING: Command = Command {
    name: "CACHING",
    run: caching,
    summary: "Sets whether the keys of the next command are tracked.",
    since: "6.0.0",
    args: &[one_of("mode", &[token("yes", "YES"), token("no", "NO")])],
    flags: OWN_CONNECTION.flags.union(Flags::CHANGES_CONNECTION),
    ..OWN_CONNECTION
};

fn caching(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let tracking = cx.session.tracking.as_mut().filter(|tracking| tracking.opt_in || tracking.opt_out);
    let Some(tracking) = tracking else {
        return Err(ErrorReply::text(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
        ));
    };
    let is_yes = args.take("YES");
    if !is_yes && !args.take("NO") {
        return Err(ErrorReply::Syntax);
    }
    if is_yes && !tracking.opt_in {
        return Err(ErrorReply::text("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."));
    }
    if !is_yes && !tracking.opt_out {
        return Err(ErrorReply::text("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."));
    }
    tracking.caching = Some(is_yes);
    cx.reply.ok();
    REPLIED
}

pub const GETREDIR: Command = Command {
    name: "GETREDIR",
    run: getredir,
    summary: "Returns the ID of the connection that receives the invalidations, or -1 without tracking.",
    since: "6.0.0",
    ..OWN_CONNECTION
};

fn getredir(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    cx.reply.int(redirect_of(cx));
    REPLIED
}

/// The ID of the connection that receives the invalidations: -1 without tracking, 0 for the client's own connection.
fn redirect_of(cx: &Ctx<'_>) -> i64 {
    let tracked = &cx.session.client.tracked;
    if tracked.is_on() { tracked.redirect() as i64 } else { -1 }
}

pub const TRACKING: Command = Command {
    name: "TRACKING",
    run: tracking,
    summary: "Turns invalidation messages for keys that the connection has read on or off.",
    complexity: "O(1). Some options may introduce additional complexity.",
    since: "6.0.0",
    args: &[
        one_of("status", super::ON_OFF),
        int("client-id").after("REDIRECT").optional(),
        text("prefix").after("PREFIX").many_tokens().optional(),
        token("bcast", "BCAST").optional(),
        token("optin", "OPTIN").optional(),
        token("optout", "OPTOUT").optional(),
        token("noloop", "NOLOOP").optional(),
    ],
    flags: OWN_CONNECTION.flags.union(Flags::CHANGES_CONNECTION),
    ..OWN_CONNECTION
};

fn tracking(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let status = args.word()?;
    if status.eq_ignore_ascii_case(b"ON") {
        turn_on(cx, args)?;
    } else {
        TrackingArgs::parse(cx, args)?;
        if !status.eq_ignore_ascii_case(b"OFF") {
            return Err(ErrorReply::Syntax);
        }
        tracking::stop(cx.engine, &cx.session.client);
        cx.session.tracking = None;
    }
    cx.reply.ok();
    REPLIED
}

/// Turns tracking on, with the options in the remaining arguments.
pub fn turn_on(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Result<(), ErrorReply> {
    let options = TrackingArgs::parse(cx, args)?;
    options.check(cx)?;
    enable_tracking(cx, options);
    if cx.session.relay_tracking(cx.engine, cx.reply) {
        tracking::send_keys(cx.engine, &cx.session.client, None);
    }
    Ok(())
}

/// The options after `ON` or `OFF`.
#[derive(Default)]
struct TrackingArgs<'a> {
    redirect: u64,
    prefixes: Vec<&'a [u8]>,
    broadcast: bool,
    opt_in: bool,
    opt_out: bool,
    no_loop: bool,
}

impl<'a> TrackingArgs<'a> {
    fn parse(cx: &Ctx<'_>, args: &mut Args<'a>) -> Result<TrackingArgs<'a>, ErrorReply> {
        let mut options = TrackingArgs::default();
        while !args.is_empty() {
            if args.len() > 1 && args.take("REDIRECT") {
                if options.redirect != 0 {
                    return Err(ErrorReply::text("ERR A client can only redirect to a single other client"));
                }
                let id = u64::try_from(args.int()?).unwrap_or(0);
                // The target may disconnect later, but a missing one is most likely a mistake.
                // Names of keys must not reach `sentinel-port`.
                let target = cx.engine.clients.get(id);
                if target.is_none_or(|target| cx.engine.settings.is_sentinel_port(target.local.port())) {
                    return Err(ErrorReply::text("ERR The client ID you want redirect to does not exist"));
                }
                options.redirect = id;
            } else if args.len() > 1 && args.take("PREFIX") {
                options.prefixes.push(args.word()?);
            } else if args.take("BCAST") {
                options.broadcast = true;
            } else if args.take("OPTIN") {
                options.opt_in = true;
            } else if args.take("OPTOUT") {
                options.opt_out = true;
            } else if args.take("NOLOOP") {
                options.no_loop = true;
            } else {
                return Err(ErrorReply::Syntax);
            }
        }
        Ok(options)
    }

    /// Checks that the options are compatible with each other and with the current tracking mode.
    fn check(&self, cx: &Ctx<'_>) -> Result<(), ErrorReply> {
        if !self.broadcast && !self.prefixes.is_empty() {
            return Err(ErrorReply::text("ERR PREFIX option requires BCAST mode to be enabled"));
        }
        if let Some(before) = &cx.session.tracking {
            if cx.session.client.tracked.is_broadcast() != self.broadcast {
                return Err(ErrorReply::text(
                    "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then \
                     re-enabling it with a different mode.",
                ));
            }
            if (before.opt_in && self.opt_out) || (before.opt_out && self.opt_in) {
                return Err(ErrorReply::text(
                    "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then \
                     re-enabling it with a different mode.",
                ));
            }
        }
        if self.broadcast && (self.opt_in || self.opt_out) {
            return Err(ErrorReply::text("ERR OPTIN and OPTOUT are not compatible with BCAST"));
        }
        if self.opt_in && self.opt_out {
            return Err(ErrorReply::text("ERR You can't specify both OPTIN mode and OPTOUT mode"));
        }
        self.check_prefixes(cx.session.tracking.as_ref().map_or(&[], |before| &before.prefixes))
    }

    /// Prefixes must not overlap. Otherwise a client would receive two invalidations for one key.
    fn check_prefixes(&self, before: &[Box<[u8]>]) -> Result<(), ErrorReply> {
        let overlap = |one: &[u8], other: &[u8]| one.starts_with(other) || other.starts_with(one);
        for (index, prefix) in self.prefixes.iter().enumerate() {
            if let Some(other) = before.iter().find(|other| overlap(prefix, other) && ***other != **prefix) {
                return Err(overlapping(prefix, b"an existing prefix", other));
            }
            if let Some(other) = self.prefixes[index + 1..].iter().find(|other| overlap(prefix, other)) {
                return Err(overlapping(prefix, b"another provided prefix", other));
            }
        }
        Ok(())
    }
}

fn overlapping(one: &[u8], which: &[u8], other: &[u8]) -> ErrorReply {
    let rest = b"'. Prefixes for a single client must not overlap.";
    ErrorReply::Bytes([&b"ERR Prefix '"[..], one, b"' overlaps with ", which, b" '", other, rest].concat())
}

fn enable_tracking(cx: &mut Ctx<'_>, options: TrackingArgs<'_>) {
    let id = cx.session.client.id;
    let is_relayed = cx.session.applies_to_cluster(cx.engine);
    let tracking = cx.session.tracking.get_or_insert_with(Box::<TrackingOptions>::default);
    tracking.is_relayed = is_relayed;
    tracking.opt_in = options.opt_in;
    tracking.opt_out = options.opt_out;
    let mut is_new = false;
    let all: [&[u8]; 1] = [b""];
    let prefixes = match options.prefixes.as_slice() {
        [] if options.broadcast && tracking.prefixes.is_empty() => &all[..],
        prefixes => prefixes,
    };
    for prefix in prefixes {
        if !tracking.prefixes.iter().any(|known| **known == **prefix) {
            tracking.prefixes.push((*prefix).into());
            cx.engine.tracking_prefixes.add(prefix, id);
            is_new = true;
        }
    }
    cx.session.client.tracked.turn_on(options.broadcast, options.no_loop, options.redirect);
    if is_new {
        cx.engine.refresh_change_notes();
    }
}

pub const TRACKINGINFO: Command = Command {
    name: "TRACKINGINFO",
    run: trackinginfo,
    summary: "Returns the tracking mode of the connection.",
    since: "6.2.0",
    ..OWN_CONNECTION
};

fn trackinginfo(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let tracked = &cx.session.client.tracked;
    let tracking = cx.session.tracking.as_deref().cloned().unwrap_or_default();
    let flags = [
        (!tracked.is_on(), "off"),
        (tracked.is_on(), "on"),
        (tracked.is_broadcast(), "bcast"),
        (tracking.opt_in, "optin"),
        (tracking.opt_in && tracking.caching == Some(true), "caching-yes"),
        (tracking.opt_out, "optout"),
        (tracking.opt_out && tracking.caching == Some(false), "caching-no"),
        (tracked.is_no_loop(), "noloop"),
        (tracked.is_broken(), "broken_redirect"),
    ];
    let flags: Vec<&str> = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, name)| name).collect();
    let redirect = redirect_of(cx);
    cx.reply.map(3);
    cx.reply.text("flags");
    cx.reply.set(flags.len());
    flags.iter().for_each(|flag| cx.reply.text(flag));
    cx.reply.text("redirect");
    cx.reply.int(redirect);
    cx.reply.text("prefixes");
    cx.reply.array(tracking.prefixes.len());
    tracking.prefixes.iter().for_each(|prefix| cx.reply.bulk(prefix));
    REPLIED
}
