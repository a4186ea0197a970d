//! Geospatial indexes: sorted sets whose scores encode cells on the globe.
//!
//! `types/geo` has the cells, distances and shapes. This module has the commands. `geo/search` finds members in a
//! circle, a box or a polygon.

mod search;
#[cfg(test)]
mod tests;

use super::zset::{ZaddOptions, add_members};
use super::*;
use larder_types::geo::{DistanceUnit, Point, push_distance};
use larder_types::zset::ZSet;

pub const COMMANDS: &[Command] = &[
    GEOADD,
    GEODIST,
    GEOHASH,
    GEOPOS,
    search::GEORADIUS,
    search::GEORADIUSBYMEMBER,
    search::GEORADIUSBYMEMBER_RO,
    search::GEORADIUS_RO,
    search::GEOSEARCH,
    search::GEOSEARCHSTORE,
];

const GEO: Command = Command { group: CommandGroup::Geo, since: "3.2.0", ..COMMAND };

const UNIT: Arg = one_of("unit", &[token("m", "M"), token("km", "KM"), token("ft", "FT"), token("mi", "MI")]);

/// Parses a longitude and a latitude.
fn parse_point(args: &mut Args<'_>) -> Result<Point, ErrorReply> {
    let (longitude, latitude) = (args.float()?, args.float()?);
    Point::new(longitude, latitude)
        .ok_or_else(|| ErrorReply::owned(format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}")))
}

/// Parses a unit of length.
fn parse_unit(args: &mut Args<'_>) -> Result<DistanceUnit, ErrorReply> {
    let unit = DistanceUnit::parse(args.word()?);
    unit.ok_or(ErrorReply::text("ERR unsupported unit provided. please use M, KM, FT, MI"))
}

/// The coordinates of a member.
fn member_point(set: &ZSet, member: &[u8]) -> Option<Point> {
    set.score(member).map(Point::of_score)
}

/// Writes a longitude and a latitude.
fn write_point(reply: &mut Reply, point: Point) {
    reply.array(2);
    reply.double(point.longitude());
    reply.double(point.latitude());
}

/// Writes a distance in a unit. It is a string in RESP3 too.
fn write_distance(reply: &mut Reply, meters: f64, unit: DistanceUnit) {
    reply.bulk_with(|out| push_distance(out, meters / unit.meters()));
}

const GEOADD: Command = Command {
    name: "GEOADD",
    run: geoadd,
    summary: "Adds members with coordinates or updates them. Returns the number of new members.",
    complexity: "O(log(N)) for each member, with N in the sorted set",
    args: &[
        key("key", KeyAccess::Update),
        one_of("condition", &[token("nx", "NX"), token("xx", "XX")]).optional().since("6.2.0"),
        token("change", "CH").optional().since("6.2.0"),
        block("data", &[double("longitude"), double("latitude"), text("member")]).many(),
    ],
    flags: Flags::WRITE.union(Flags::DENYOOM),
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    ..GEO
};

fn geoadd(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let mut options = ZaddOptions::default();
    loop {
        if args.take("NX") {
            options.nx = true;
        } else if args.take("XX") {
            options.xx = true;
        } else if args.take("CH") {
            options.ch = true;
        } else {
            break;
        }
    }
    if args.is_empty() || !args.len().is_multiple_of(3) || options.nx && options.xx {
        return Err(ErrorReply::Syntax);
    }
    let mut scored = Vec::with_capacity(args.len() / 3);
    while !args.is_empty() {
        scored.push((parse_point(args)?.score(), args.word()?));
    }
    add_members(cx, key, scored.into_iter(), options)
}

const GEOPOS: Command = Command {
    name: "GEOPOS",
    run: geopos,
    summary: "Returns the coordinates of members.",
    complexity: "O(N) for N members",
    args: &[key("key", KeyAccess::Read), text("member").many().optional()],
    flags: Flags::READONLY,
    ..GEO
};

fn geopos(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let set = cx.store.read::<ZSet>(args.key()?)?;
    cx.reply.array(args.len());
    for member in args.rest() {
        match set.and_then(|set| member_point(set, member)) {
            Some(point) => write_point(cx.reply, point),
            None => cx.reply.null_array(),
        }
    }
    REPLIED
}

const GEOHASH: Command = Command {
    name: "GEOHASH",
    run: geohash,
    summary: "Returns the positions of members as geohash strings.",
    complexity: "O(log(N)) for each member, with N in the sorted set",
    ..GEOPOS
};

fn geohash(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let set = cx.store.read::<ZSet>(args.key()?)?;
    cx.reply.array(args.len());
    for member in args.rest() {
        match set.and_then(|set| member_point(set, member)) {
            Some(point) => cx.reply.bulk(&point.geohash()),
            None => cx.reply.null(),
        }
    }
    REPLIED
}

const GEODIST: Command = Command {
    name: "GEODIST",
    run: geodist,
    summary: "Returns the distance between two members.",
    complexity: "O(1)",
    args: &[key("key", KeyAccess::Read), text("member1"), text("member2"), UNIT.optional()],
    ..GEOPOS
};

fn geodist(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, one, other) = (args.key()?, args.word()?, args.word()?);
    if args.len() > 1 {
        return Err(ErrorReply::Syntax);
    }
    let unit = if args.is_empty() { DistanceUnit::Meter } else { parse_unit(args)? };
    let set = cx.store.read::<ZSet>(key)?;
    match set.and_then(|set| Some((member_point(set, one)?, member_point(set, other)?))) {
        Some((one, other)) => write_distance(cx.reply, one.distance(other), unit),
        None => cx.reply.null(),
    }
    REPLIED
}
