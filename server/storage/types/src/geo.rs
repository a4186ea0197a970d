//! Places on earth as scores of a sorted set: 26 bits of latitude, interleaved with 26 bits of longitude.
//!
//! Places with adjacent scores are in the same cell of a grid. The limits, the earth's radius and the order of all
//! computations are Redis's, so distances and search results match to the last digit. Searches are in `geo/search` and
//! `geo/polygon`.

mod cell;
mod polygon;
mod search;
#[cfg(test)]
mod tests;

use cell::{GridBounds, GridCell, SCORE_GRID, STEPS_MAX};
pub use polygon::Polygon;
pub use search::{CenteredArea, GeoShape, SearchArea};

/// The limit of a longitude, in degrees.
pub const LONGITUDE_MAX: f64 = 180.0;

/// The limit of a latitude, in degrees, as in square web maps.
pub const LATITUDE_MAX: f64 = 85.051_128_78;

/// In meters.
const EARTH_RADIUS: f64 = 6_372_797.560_856;

/// Characters of a geohash.
const TEXT_BYTES: usize = 11;

/// A place in degrees.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Point {
    longitude: f64,
    latitude: f64,
}

impl Point {
    /// `None` if a coordinate is outside its limits or NaN.
    pub fn new(longitude: f64, latitude: f64) -> Option<Point> {
        let is_valid = longitude.abs() <= LONGITUDE_MAX && latitude.abs() <= LATITUDE_MAX;
        is_valid.then_some(Point { longitude, latitude })
    }

    /// The center of a score's cell.
    pub fn of_score(score: f64) -> Point {
        /// 2^64, one more than the largest cell number.
        const BEYOND: f64 = 18_446_744_073_709_551_616.0;
        // ZADD can write any score. Scores that are not cell numbers are converted as C does it.
        let bits = match score {
            ..0.0 => score as i64 as u64,
            BEYOND.. => 0,
            _ => score as u64,
        };
        let area = GridCell { bits, steps: STEPS_MAX }.area();
        Point {
            longitude: middle(area.longitude).clamp(-LONGITUDE_MAX, LONGITUDE_MAX),
            latitude: middle(area.latitude).clamp(-LATITUDE_MAX, LATITUDE_MAX),
        }
    }

    /// The score of the cell that contains the place.
    pub fn score(self) -> f64 {
        GridCell::of(self, &SCORE_GRID, STEPS_MAX).bits as f64
    }

    /// In degrees, east of Greenwich.
    pub fn longitude(self) -> f64 {
        self.longitude
    }

    /// In degrees, north of the equator.
    pub fn latitude(self) -> f64 {
        self.latitude
    }

    /// The distance in meters, by the haversine formula.
    pub fn distance(self, other: Point) -> f64 {
        let v = ((other.longitude.to_rad() - self.longitude.to_rad()) / 2.0).sin();
        if v == 0.0 {
            return self.distance_of_latitudes(other);
        }
        let (own, others) = (self.latitude.to_rad(), other.latitude.to_rad());
        let u = ((others - own) / 2.0).sin();
        let a = u * u + own.cos() * others.cos() * v * v;
        2.0 * EARTH_RADIUS * a.sqrt().asin()
    }

    /// The distance in meters between the two latitudes.
    fn distance_of_latitudes(self, other: Point) -> f64 {
        EARTH_RADIUS * (other.latitude.to_rad() - self.latitude.to_rad()).abs()
    }

    /// The geohash of the place, as on <https://geohash.org>.
    ///
    /// A score has too few bits for the last of the eleven characters, which is `0`, as in Redis.
    pub fn geohash(self) -> [u8; TEXT_BYTES] {
        const ALPHABET: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        // Unlike scores, a geohash divides the latitudes from pole to pole.
        let world = GridBounds { longitude: (-180.0, 180.0), latitude: (-90.0, 90.0) };
        let bits = GridCell::of(self, &world, STEPS_MAX).bits;
        std::array::from_fn(|index| match index {
            10 => b'0',
            _ => ALPHABET[(bits >> (47 - 5 * index) & 31) as usize],
        })
    }
}

/// Units of distance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DistanceUnit {
    Meter,
    Kilometer,
    Foot,
    Mile,
}

impl DistanceUnit {
    /// Parses `m`, `km`, `ft` or `mi`, case-insensitively.
    pub fn parse(text: &[u8]) -> Option<DistanceUnit> {
        let units = [
            (&b"m"[..], DistanceUnit::Meter),
            (b"km", DistanceUnit::Kilometer),
            (b"ft", DistanceUnit::Foot),
            (b"mi", DistanceUnit::Mile),
        ];
        units.into_iter().find(|(name, _)| text.eq_ignore_ascii_case(name)).map(|(_, unit)| unit)
    }

    /// The length of the unit in meters.
    pub fn meters(self) -> f64 {
        match self {
            DistanceUnit::Meter => 1.0,
            DistanceUnit::Kilometer => 1000.0,
            DistanceUnit::Foot => 0.3048,
            DistanceUnit::Mile => 1609.34,
        }
    }
}

/// Appends a distance with four decimals, as in replies.
pub fn push_distance(out: &mut Vec<u8>, distance: f64) {
    use larder_base::number::push_integer;
    let scaled = (distance * 10_000.0).round_ties_even() as u64;
    push_integer(out, scaled / 10_000);
    out.push(b'.');
    let fraction = scaled % 10_000;
    out.extend([1000, 100, 10, 1].map(|power| b'0' + (fraction / power % 10) as u8));
}

fn middle((min, max): (f64, f64)) -> f64 {
    (min + max) / 2.0
}

/// Converts angles as Redis does. The last digit may differ from the standard library's conversion.
trait Angle {
    fn to_rad(self) -> f64;
    fn to_deg(self) -> f64;
}

/// One degree in radians.
const DEGREE: f64 = std::f64::consts::PI / 180.0;

impl Angle for f64 {
    fn to_rad(self) -> f64 {
        self * DEGREE
    }

    fn to_deg(self) -> f64 {
        self / DEGREE
    }
}
