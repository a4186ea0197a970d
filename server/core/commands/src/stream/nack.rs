//! `XNACK`: gives pending entries back to their group, so that any consumer can claim them at once.

use super::*;
use larder_base::number::parse_i64;
use larder_engine::key_watchers::mark_ready;
use larder_types::stream::NackCount;

/// The most IDs of one replicated command. A script can pass on only some thousand arguments.
const REPLICATED_IDS_MAX: usize = 1000;

pub const XNACK: Command = Command {
    name: "XNACK",
    run: xnack,
    summary: "Releases pending entries from their consumers, so that they can be claimed at once. SILENT takes back the \
              last delivery, FAIL counts it, and FATAL sets the number of deliveries to the maximum.",
    complexity: "O(log N) for each entry, where N are pending in the group",
    since: "8.8.0",
    args: &[
        key("key", KeyAccess::Update),
        text("group"),
        one_of("mode", &[token("silent", "SILENT"), token("fail", "FAIL"), token("fatal", "FATAL")]),
        delete::IDS,
        int("count").after("RETRYCOUNT").optional(),
        token("force", "FORCE").optional(),
    ],
    flags: Flags::WRITE.union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    ..STREAM
};

fn xnack(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, name) = (args.key()?, args.word()?);
    let done = with_group(cx, key, name, |group, _| {
        let mut nack = XnackArgs::parse(args)?;
        nack.ids.retain(|id| group.nack(*id, nack.count, nack.is_forced));
        Ok::<XnackArgs, ErrorReply>(nack)
    })?;
    let nack = done.ok_or_else(|| no_key_or_group(key.bytes, name))??;
    if !nack.ids.is_empty() {
        cx.store.count_change(key);
        nack.replicate(cx, key, name);
        // Readers that wait with `CLAIM` can take the entries now.
        if cx.engine.key_watchers.key_counts().blocking_groups > 0 {
            mark_ready(key.place.stripe(), cx.store.db(), key.bytes);
        }
    }
    cx.reply.count(nack.ids.len());
    REPLIED
}

/// The arguments of `XNACK` after the group.
struct XnackArgs {
    ids: Vec<StreamId>,
    count: NackCount,
    is_forced: bool,
}

impl XnackArgs {
    fn parse(args: &mut Args<'_>) -> Result<XnackArgs, ErrorReply> {
        let modes = [("SILENT", NackCount::Decrement), ("FAIL", NackCount::Keep), ("FATAL", NackCount::FATAL)];
        let mode = modes.into_iter().find(|(name, _)| args.take(name));
        let (_, mut count) = mode.ok_or(ErrorReply::text("ERR mode must be SILENT, FAIL, or FATAL"))?;
        let mut words: Vec<&[u8]> = Vec::new();
        let mut is_forced = false;
        while !args.is_empty() {
            if args.len() > 1 && args.take("IDS") {
                let len = parse_i64(args.word()?).and_then(|len| i32::try_from(len).ok()).filter(|len| *len > 0);
                let len = len.ok_or(ErrorReply::text("ERR numids must be a positive integer"))? as usize;
                if len > args.len() {
                    return Err(ErrorReply::text("ERR number of IDs doesn't match numids"));
                }
                words = (0..len).map(|_| args.word()).collect::<Result<_, _>>()?;
            } else if args.len() > 1 && args.take("RETRYCOUNT") {
                let given = u64::try_from(args.int()?).map(NackCount::Set);
                count = given.map_err(|_| ErrorReply::text("ERR Invalid RETRYCOUNT value, must be >= 0"))?;
            } else if args.take("FORCE") {
                is_forced = true;
            } else {
                let option = until_nul(args.word()?);
                return Err(ErrorReply::Bytes([b"ERR Unrecognized XNACK option '", option, b"'"].concat()));
            }
        }
        if words.is_empty() {
            return Err(ErrorReply::text("ERR syntax error, expected IDS keyword"));
        }
        let ids = words.into_iter().map(parse_id).collect::<Result<_, _>>()?;
        Ok(XnackArgs { ids, count, is_forced })
    }

    /// Replicas that lack the command keep the entries with their consumers.
    fn replicate(&self, cx: &Ctx<'_>, key: Key<'_>, group: &[u8]) {
        if !cx.is_recorded() {
            return;
        }
        let (mode, count) = match self.count {
            NackCount::Decrement => ("SILENT", None),
            NackCount::Keep => ("FAIL", None),
            NackCount::Set(count) => ("FAIL", Some(count.to_string())),
        };
        for ids in self.ids.chunks(REPLICATED_IDS_MAX) {
            let len = ids.len().to_string();
            let ids: Vec<_> = ids.iter().map(|id| id.text()).collect();
            let mut words: Vec<&[u8]> = vec![b"XNACK", key.bytes, group, mode.as_bytes(), b"IDS", len.as_bytes()];
            words.extend(ids.iter().map(|id| id.as_bytes()));
            words.extend(count.iter().flat_map(|count| [&b"RETRYCOUNT"[..], count.as_bytes()]));
            words.extend(self.is_forced.then_some(&b"FORCE"[..]));
            cx.replicate_to_larder(key, &words);
        }
    }
}
