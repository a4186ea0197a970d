//! Members in a circle, a box or a polygon: `GEOSEARCH`, `GEOSEARCHSTORE` and the older `GEORADIUS` family.

use super::{GEO, UNIT, member_point, parse_point, parse_unit, write_distance, write_point};
use crate::zset::{build_zset, store_result};
use crate::*;
use larder_base::number::parse_f64;
use larder_store::Key;
use larder_types::geo::{CenteredArea, DistanceUnit, GeoShape, Point, Polygon, SearchArea};
use larder_types::zset::{Member, ZSet};
use std::cmp::Ordering;

const READ: &[&str] = &["RO", "access"];
const STORED: &[&str] = &["OW", "update"];

const LONGITUDE: Arg = double("longitude");
const LATITUDE: Arg = double("latitude");
const WITHCOORD: Arg = token("withcoord", "WITHCOORD").optional();
const WITHDIST: Arg = token("withdist", "WITHDIST").optional();
const WITHHASH: Arg = token("withhash", "WITHHASH").optional();
const COUNT: Arg = block("count-block", &[int("count").after("COUNT"), token("any", "ANY").optional()]).optional();
const COUNT_OLD: Arg =
    block("count-block", &[int("count").after("COUNT"), token("any", "ANY").optional().since("6.2.0")]).optional();
const ORDER: Arg = one_of("order", &[token("asc", "ASC"), token("desc", "DESC")]).optional();
const STORE: Arg = one_of(
    "store",
    &[
        key("storekey", KeyAccess::Write).after("STORE").shown_as("key"),
        key("storedistkey", KeyAccess::Write).after("STOREDIST").shown_as("key"),
    ],
)
.optional();
const FROM: Arg = one_of(
    "from",
    &[text("member").after("FROMMEMBER"), block("fromlonlat", &[LONGITUDE, LATITUDE]).after("FROMLONLAT")],
);
const BY: Arg = one_of(
    "by",
    &[
        block("circle", &[double("radius").after("BYRADIUS"), UNIT]),
        block("box", &[double("width").after("BYBOX"), double("height"), UNIT]),
    ],
);

pub const GEOSEARCH: Command = Command {
    name: "GEOSEARCH",
    run: |cx, args| search(cx, args, GeoCommand { center: CenterSource::Options, stores: false }),
    summary: "Returns the members in a circle or a box, or in a polygon with Valkey's `BYPOLYGON`.",
    complexity: "O(N+log(M)) for N members in the cells around the outline and M inside",
    since: "6.2.0",
    args: &[key("key", KeyAccess::Read), FROM, BY, ORDER, COUNT, WITHCOORD, WITHDIST, WITHHASH],
    flags: Flags::READONLY,
    ..GEO
};

pub const GEOSEARCHSTORE: Command = Command {
    name: "GEOSEARCHSTORE",
    run: |cx, args| search(cx, args, GeoCommand { center: CenterSource::Options, stores: true }),
    summary: "Stores the members in a circle, a box or a polygon in a key.",
    args: &[
        key("destination", KeyAccess::Write),
        key("source", KeyAccess::Read),
        FROM,
        BY,
        ORDER,
        COUNT,
        token("storedist", "STOREDIST").optional(),
    ],
    flags: Flags::WRITE.union(Flags::DENYOOM),
    ..GEOSEARCH
};

pub const GEORADIUS: Command = Command {
    name: "GEORADIUS",
    run: |cx, args| search(cx, args, GeoCommand { center: CenterSource::Coordinates, stores: true }),
    summary: "Returns the members in a circle around a point, or stores them in a key.",
    since: "3.2.0",
    args: &[
        key("key", KeyAccess::Read),
        LONGITUDE,
        LATITUDE,
        double("radius"),
        UNIT,
        WITHCOORD,
        WITHDIST,
        WITHHASH,
        COUNT_OLD,
        ORDER,
        STORE,
    ],
    flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::MOVABLEKEYS),
    specs: &[KeySpec::range_of(1, 0, READ), KeySpec::after("STORE", 6, STORED), KeySpec::after("STOREDIST", 6, STORED)],
    deprecated: Some(Deprecated {
        since: "6.2.0",
        instead: "`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` argument",
    }),
    ..GEOSEARCH
};

pub const GEORADIUS_RO: Command = Command {
    name: "GEORADIUS_RO",
    run: |cx, args| search(cx, args, GeoCommand { center: CenterSource::Coordinates, stores: false }),
    summary: "Returns the members in a circle around a point.",
    since: "3.2.10",
    args: &[
        key("key", KeyAccess::Read),
        LONGITUDE,
        LATITUDE,
        double("radius"),
        UNIT,
        WITHCOORD,
        WITHDIST,
        WITHHASH,
        COUNT_OLD,
        ORDER,
    ],
    deprecated: Some(Deprecated { since: "6.2.0", instead: "`GEOSEARCH` with the `BYRADIUS` argument" }),
    ..GEOSEARCH
};

pub const GEORADIUSBYMEMBER: Command = Command {
    name: "GEORADIUSBYMEMBER",
    run: |cx, args| search(cx, args, GeoCommand { center: CenterSource::Member, stores: true }),
    summary: "Returns the members in a circle around a member, or stores them in a key.",
    args: &[
        key("key", KeyAccess::Read),
        text("member"),
        double("radius"),
        UNIT,
        WITHCOORD,
        WITHDIST,
        WITHHASH,
        COUNT,
        ORDER,
        STORE,
    ],
    specs: &[KeySpec::range_of(1, 0, READ), KeySpec::after("STORE", 5, STORED), KeySpec::after("STOREDIST", 5, STORED)],
    deprecated: Some(Deprecated {
        since: "6.2.0",
        instead: "`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` and `FROMMEMBER` arguments",
    }),
    ..GEORADIUS
};

pub const GEORADIUSBYMEMBER_RO: Command = Command {
    name: "GEORADIUSBYMEMBER_RO",
    run: |cx, args| search(cx, args, GeoCommand { center: CenterSource::Member, stores: false }),
    summary: "Returns the members in a circle around a member.",
    args: &[
        key("key", KeyAccess::Read),
        text("member"),
        double("radius"),
        UNIT,
        WITHCOORD,
        WITHDIST,
        WITHHASH,
        COUNT,
        ORDER,
    ],
    deprecated: Some(Deprecated {
        since: "6.2.0",
        instead: "`GEOSEARCH` with the `BYRADIUS` and `FROMMEMBER` arguments",
    }),
    ..GEORADIUS_RO
};

fn search(cx: &mut Ctx<'_>, args: &mut Args<'_>, command: GeoCommand) -> Outcome {
    let name = args.words().get(0);
    let mut query = GeoQuery { command, ..GeoQuery::default() };
    if command.center == CenterSource::Options && command.stores {
        query.destination = Some(args.key()?);
    }
    let source = args.key()?;
    // `FROMMEMBER` looks up its member while the options are parsed, so the set is read first.
    let set = cx.store.read::<ZSet>(source)?;
    query.parse(args, set)?;
    query.check(name)?;
    let found = match (set, query.shape()) {
        (Some(set), Some(shape)) => query.select(find_members(set, &shape, query.hits_max())),
        _ => Vec::new(),
    };
    let Some(destination) = query.destination else {
        query.reply(cx.reply, &found);
        return REPLIED;
    };
    let limits = cx.engine.limits.of_zset();
    let scored = found.into_iter().map(|hit| (hit.member, query.stored_score(&hit)));
    let stored = build_zset(scored, 0, &limits);
    let event = if command.center == CenterSource::Options { "geosearchstore" } else { "georadiusstore" };
    store_result(cx, destination, stored, event)
}

/// What distinguishes the commands of this file.
#[derive(Clone, Copy, Default)]
struct GeoCommand {
    center: CenterSource,
    /// Whether the result may be stored in a key.
    stores: bool,
}

/// How a command names the center.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum CenterSource {
    /// By two coordinates before the options.
    Coordinates,
    /// By a member before the options.
    Member,
    /// By the option `FROMLONLAT` or `FROMMEMBER`.
    #[default]
    Options,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DistanceOrder {
    Nearest,
    Farthest,
}

/// The arguments of a search.
#[derive(Default)]
struct GeoQuery<'a> {
    command: GeoCommand,
    center: Option<Center>,
    outline: Option<(GeoShape, DistanceUnit)>,
    /// Replaces center and shape.
    polygon: Option<Polygon>,
    order: Option<DistanceOrder>,
    /// The maximum number of results.
    count: Option<usize>,
    /// Whether any matches will do, so that the search can stop early.
    any: bool,
    with_coordinates: bool,
    with_distance: bool,
    with_score: bool,
    destination: Option<Key<'a>>,
    /// Whether the destination stores distances as scores.
    stores_distances: bool,
}

#[derive(Clone, Copy)]
enum Center {
    Point(Point),
    /// `None` if the set does not exist. The remaining arguments are still parsed.
    Member(Option<Point>),
}

impl<'a> GeoQuery<'a> {
    fn parse(&mut self, args: &mut Args<'a>, set: Option<&ZSet>) -> Result<(), ErrorReply> {
        match self.command.center {
            CenterSource::Options => {}
            CenterSource::Coordinates => {
                self.center = Some(Center::Point(parse_point(args)?));
                self.outline = Some(circle(args)?);
            }
            CenterSource::Member => {
                self.center = Some(member(args, set)?);
                if set.is_some() {
                    self.outline = Some(circle(args)?);
                } else {
                    // Redis does not check the radius and the unit here.
                    args.word()?;
                    args.word()?;
                }
            }
        }
        while !args.is_empty() {
            if !(self.take_flag(args) || self.take_option(args, set)?) {
                return Err(ErrorReply::Syntax);
            }
        }
        Ok(())
    }

    /// Parses an option without a value.
    fn take_flag(&mut self, args: &mut Args<'a>) -> bool {
        if args.take("WITHDIST") {
            self.with_distance = true;
        } else if args.take("WITHHASH") {
            self.with_score = true;
        } else if args.take("WITHCOORD") {
            self.with_coordinates = true;
        } else if args.take("ANY") {
            self.any = true;
        } else if args.take("ASC") {
            self.order = Some(DistanceOrder::Nearest);
        } else if args.take("DESC") {
            self.order = Some(DistanceOrder::Farthest);
        } else if self.is_by_option() && self.command.stores && args.take("STOREDIST") {
            self.stores_distances = true;
        } else {
            return false;
        }
        true
    }

    /// Parses an option with values. Without enough arguments after it, it is a syntax error.
    fn take_option(&mut self, args: &mut Args<'a>, set: Option<&ZSet>) -> Result<bool, ErrorReply> {
        let left = args.len() - 1;
        if left >= 1 && args.take("COUNT") {
            let count = usize::try_from(args.int()?).ok().filter(|&count| count > 0);
            self.count = Some(count.ok_or(ErrorReply::text("ERR COUNT must be > 0"))?);
            return Ok(true);
        }
        if self.is_by_option() { self.take_outline(args, set) } else { self.take_destination(args) }
    }

    fn take_destination(&mut self, args: &mut Args<'a>) -> Result<bool, ErrorReply> {
        if !self.command.stores || args.len() < 2 {
            return Ok(false);
        }
        if args.take("STORE") {
            self.stores_distances = false;
        } else if args.take("STOREDIST") {
            self.stores_distances = true;
        } else {
            return Ok(false);
        }
        self.destination = Some(args.key()?);
        Ok(true)
    }

    fn take_outline(&mut self, args: &mut Args<'a>, set: Option<&ZSet>) -> Result<bool, ErrorReply> {
        let left = args.len() - 1;
        let has_place = matches!(self.center, Some(Center::Point(_)));
        let has_member = matches!(self.center, Some(Center::Member(_)));
        if self.center.is_none() && self.outline.is_none() && left >= 1 && args.take("BYPOLYGON") {
            self.polygon = Some(polygon(args)?);
            return Ok(true);
        }
        if self.polygon.is_some() {
            return Ok(false);
        }
        let has_circle = matches!(self.outline, Some((GeoShape::Circle { .. }, _)));
        let has_box = matches!(self.outline, Some((GeoShape::Box { .. }, _)));
        if left >= 1 && !has_place && args.take("FROMMEMBER") {
            self.center = Some(member(args, set)?);
        } else if left >= 2 && !has_member && args.take("FROMLONLAT") {
            self.center = Some(Center::Point(parse_point(args)?));
        } else if left >= 2 && !has_box && args.take("BYRADIUS") {
            self.outline = Some(circle(args)?);
        } else if left >= 3 && !has_circle && args.take("BYBOX") {
            self.outline = Some(rectangle(args)?);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn is_by_option(&self) -> bool {
        self.command.center == CenterSource::Options
    }

    /// Checks that the options are compatible. `name` is the command as the client wrote it.
    fn check(&self, name: &[u8]) -> Result<(), ErrorReply> {
        if self.destination.is_some() && self.parts() > 0 {
            return Err(ErrorReply::text(if self.is_by_option() {
                "ERR GEOSEARCHSTORE is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            } else {
                "ERR STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            }));
        }
        let needs_outline = self.is_by_option() && self.polygon.is_none();
        if needs_outline && self.center.is_none() {
            let text = b"ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for ";
            return Err(ErrorReply::Bytes([&text[..], name].concat()));
        }
        if needs_outline && self.outline.is_none() {
            let text = b"ERR exactly one of BYRADIUS and BYBOX can be specified for ";
            return Err(ErrorReply::Bytes([&text[..], name].concat()));
        }
        if self.any && self.count.is_none() {
            return Err(ErrorReply::text("ERR the ANY argument requires COUNT argument"));
        }
        Ok(())
    }

    /// The area to search, or `None` if the center is a member of a missing set.
    fn shape(&self) -> Option<SearchArea> {
        if let Some(polygon) = &self.polygon {
            return Some(SearchArea::Polygon(polygon.clone()));
        }
        let (Center::Point(center) | Center::Member(Some(center))) = self.center? else { return None };
        let (form, unit) = self.outline?;
        Some(SearchArea::Centered(CenteredArea { center, shape: form, unit }))
    }

    fn unit(&self) -> DistanceUnit {
        self.outline.map_or(DistanceUnit::Meter, |(_, unit)| unit)
    }

    /// The number of matches after which the search stops.
    fn hits_max(&self) -> usize {
        self.count.filter(|_| self.any).unwrap_or(usize::MAX)
    }

    /// Sorts and limits the matches. Members at the same distance keep the order in which they were found.
    fn select<'s>(&self, mut hits: Vec<GeoMatch<'s>>) -> Vec<GeoMatch<'s>> {
        // With `COUNT` but no order, Redis returns the nearest members, unless `ANY` is set.
        let order = self.order.or(self.count.filter(|_| !self.any).map(|_| DistanceOrder::Nearest));
        let count = self.count.unwrap_or(usize::MAX);
        if let Some(order) = order {
            if count < hits.len() {
                hits.select_nth_unstable_by(count, |a, b| order.of(a, b));
                hits.truncate(count);
            }
            hits.sort_unstable_by(|a, b| order.of(a, b));
        }
        hits.truncate(count);
        hits
    }

    fn stored_score(&self, hit: &GeoMatch<'_>) -> f64 {
        if self.stores_distances { hit.distance / self.unit().meters() } else { hit.score }
    }

    /// The number of elements after the member's name in each result.
    fn parts(&self) -> usize {
        [self.with_distance, self.with_score, self.with_coordinates].into_iter().filter(|&is_set| is_set).count()
    }

    fn reply(&self, reply: &mut Reply, hits: &[GeoMatch<'_>]) {
        reply.array(hits.len());
        let parts = self.parts();
        for hit in hits {
            if parts > 0 {
                reply.array(1 + parts);
            }
            reply.bulk(&hit.member);
            if self.with_distance {
                write_distance(reply, hit.distance, self.unit());
            }
            if self.with_score {
                reply.int(hit.score as i64);
            }
            if self.with_coordinates {
                write_point(reply, hit.point);
            }
        }
    }
}

/// Parses a member, and looks up its coordinates.
fn member(args: &mut Args<'_>, set: Option<&ZSet>) -> Result<Center, ErrorReply> {
    let member = args.word()?;
    let Some(set) = set else { return Ok(Center::Member(None)) };
    let point = member_point(set, member).ok_or(ErrorReply::text("ERR could not decode requested zset member"))?;
    Ok(Center::Member(Some(point)))
}

/// Parses a radius and its unit.
fn circle(args: &mut Args<'_>) -> Result<(GeoShape, DistanceUnit), ErrorReply> {
    let radius = length(args, "ERR need numeric radius")?;
    if radius < 0.0 {
        return Err(ErrorReply::text("ERR radius cannot be negative"));
    }
    Ok((GeoShape::Circle { radius }, parse_unit(args)?))
}

/// Parses a width, a height and their unit.
fn rectangle(args: &mut Args<'_>) -> Result<(GeoShape, DistanceUnit), ErrorReply> {
    let (width, height) = (length(args, "ERR need numeric width")?, length(args, "ERR need numeric height")?);
    if width < 0.0 || height < 0.0 {
        return Err(ErrorReply::text("ERR height or width cannot be negative"));
    }
    Ok((GeoShape::Box { width, height }, parse_unit(args)?))
}

/// Parses a polygon: the number of vertices, then their coordinates.
fn polygon(args: &mut Args<'_>) -> Result<Polygon, ErrorReply> {
    let count = usize::try_from(args.int()?).unwrap_or(0);
    if count < Polygon::CORNERS_MIN || count > args.len() / 2 {
        return Err(TOO_FEW_CORNERS);
    }
    let corners: Result<Vec<Point>, ErrorReply> = (0..count).map(|_| parse_point(args)).collect();
    Polygon::new(corners?).ok_or(TOO_FEW_CORNERS)
}

const TOO_FEW_CORNERS: ErrorReply = ErrorReply::text("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices");

fn length(args: &mut Args<'_>, otherwise: &'static str) -> Result<f64, ErrorReply> {
    parse_f64(args.word()?).ok_or(ErrorReply::text(otherwise))
}

/// A member inside the area.
struct GeoMatch<'s> {
    member: Member<'s>,
    score: f64,
    point: Point,
    /// The distance from the center in meters.
    distance: f64,
    /// The position in the order of the search.
    number: usize,
}

impl DistanceOrder {
    fn of(self, a: &GeoMatch<'_>, b: &GeoMatch<'_>) -> Ordering {
        let by_distance = a.distance.total_cmp(&b.distance);
        let by_distance = if self == DistanceOrder::Nearest { by_distance } else { by_distance.reverse() };
        by_distance.then(a.number.cmp(&b.number))
    }
}

/// Finds up to `hits_max` members inside an area, in the order of the cells that cover it.
fn find_members<'s>(set: &'s ZSet, shape: &SearchArea, hits_max: usize) -> Vec<GeoMatch<'s>> {
    let members = shape.ranges().into_iter().flat_map(|range| set.range(set.ranks_by_score(&range)));
    let hits = members.filter_map(|(member, score)| {
        let point = Point::of_score(score);
        Some(GeoMatch { member, score, point, distance: shape.distance(point)?, number: 0 })
    });
    hits.take(hits_max).enumerate().map(|(number, hit)| GeoMatch { number, ..hit }).collect()
}
