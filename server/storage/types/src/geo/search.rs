//! Searches in a circle or a box. A few ranges of scores cover the area, then the distance of each place decides.

use super::cell::{CellArea, GridCell, SCORE_GRID, STEPS_MAX};
use super::{Angle, DistanceUnit, EARTH_RADIUS, Point, Polygon};
use crate::zset::{ScoreBound, ScoreRange};

/// Half of the equator on a web map, in meters.
const MERCATOR_MAX: f64 = 20_037_726.37;

/// The shape and size of an area, in its unit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum GeoShape {
    /// All places up to a distance from the center.
    Circle { radius: f64 },
    /// Half of the width to the west and east, half of the height to the north and south.
    Box { width: f64, height: f64 },
}

/// A circle or box around a center.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CenteredArea {
    pub center: Point,
    pub shape: GeoShape,
    /// The unit of the shape's lengths.
    pub unit: DistanceUnit,
}

/// The bounding box of an area, each coordinate from minimum to maximum.
struct Bounds {
    longitude: (f64, f64),
    latitude: (f64, f64),
}

/// The area of a search.
#[derive(Clone, Debug, PartialEq)]
pub enum SearchArea {
    Centered(CenteredArea),
    Polygon(Polygon),
}

impl SearchArea {
    /// The distance from the center in meters, if the area contains the point.
    pub fn distance(&self, point: Point) -> Option<f64> {
        match self {
            SearchArea::Centered(shape) => shape.distance(point),
            SearchArea::Polygon(polygon) => polygon.distance(point),
        }
    }

    /// The ranges of scores to search.
    pub fn ranges(&self) -> Vec<ScoreRange> {
        match self {
            SearchArea::Centered(shape) => shape.ranges(),
            SearchArea::Polygon(polygon) => polygon.ranges(),
        }
    }
}

impl CenteredArea {
    /// The distance from the center in meters, if the area contains the point.
    pub fn distance(&self, point: Point) -> Option<f64> {
        let meters = self.unit.meters();
        match self.shape {
            GeoShape::Circle { radius } => {
                Some(self.center.distance(point)).filter(|&distance| distance <= radius * meters)
            }
            GeoShape::Box { width, height } => {
                // The distance of latitudes is cheaper to compute, so it is checked first.
                if point.distance_of_latitudes(self.center) > height * meters / 2.0 {
                    return None;
                }
                let on_same_latitude = Point { longitude: self.center.longitude, latitude: point.latitude };
                if point.distance(on_same_latitude) > width * meters / 2.0 {
                    return None;
                }
                Some(self.center.distance(point))
            }
        }
    }

    /// At most nine ranges of scores that cover the area. They may contain places outside of it. No two successive
    /// ranges are equal.
    ///
    /// A search must keep this order, which is Redis's: the cell of the center, then its neighbours to the north,
    /// south, east, west, north-east, north-west, south-east and south-west. For an area that wraps around the globe,
    /// other cells may still be equal. Then a place is found twice, as in Redis.
    pub fn ranges(&self) -> Vec<ScoreRange> {
        const NEIGHBOURS: [(i32, i32); 9] =
            [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];
        let bounds = self.bounds();
        let center = self.center_cell(&bounds);
        let area = center.area();
        let is_useless = |east: i32, north: i32| center.steps >= 2 && is_beyond(&area, &bounds, east, north);
        let mut cells = Vec::with_capacity(NEIGHBOURS.len());
        for (east, north) in NEIGHBOURS.into_iter().filter(|&(east, north)| !is_useless(east, north)) {
            let cell = center.neighbour(east, north);
            // The first cell is the center. Redis does not compare the second one with it.
            if cells.len() < 2 || cells.last() != Some(&cell) {
                cells.push(cell);
            }
        }
        cells.into_iter().map(range).collect()
    }

    /// The smallest cell around the center that covers the area together with its neighbours.
    fn center_cell(&self, bounds: &Bounds) -> GridCell {
        let steps = self.steps();
        let cell = GridCell::of(self.center, &SCORE_GRID, steps);
        let area = |east, north| cell.neighbour(east, north).area();
        let is_covered = area(0, 1).latitude.1 >= bounds.latitude.1
            && area(0, -1).latitude.0 <= bounds.latitude.0
            && area(1, 0).longitude.1 >= bounds.longitude.1
            && area(-1, 0).longitude.0 <= bounds.longitude.0;
        if is_covered || steps == 1 { cell } else { GridCell::of(self.center, &SCORE_GRID, steps - 1) }
    }

    /// The number of steps of the cells, estimated from the size of the area.
    fn steps(&self) -> u32 {
        let mut radius = self.unit.meters()
            * match self.shape {
                GeoShape::Circle { radius } => radius,
                GeoShape::Box { width, height } => {
                    ((width / 2.0) * (width / 2.0) + (height / 2.0) * (height / 2.0)).sqrt()
                }
            };
        if radius == 0.0 {
            return STEPS_MAX;
        }
        let mut steps = 1;
        // A radius that is not finite and positive may never reach the limit. After this many steps the result is the
        // same.
        while radius < MERCATOR_MAX && steps < 2048 {
            radius *= 2.0;
            steps += 1;
        }
        // Two steps fewer, so that the cells cover the area in most cases. Cells get narrower towards the poles.
        let latitude = self.center.latitude.abs();
        steps -= 2 + i32::from(latitude > 66.0) + i32::from(latitude > 80.0);
        steps.clamp(1, STEPS_MAX as i32) as u32
    }

    fn bounds(&self) -> Bounds {
        let meters = self.unit.meters();
        let (width, height) = match self.shape {
            GeoShape::Circle { radius } => (meters * radius, meters * radius),
            GeoShape::Box { width, height } => (meters * (width / 2.0), meters * (height / 2.0)),
        };
        let Point { longitude, latitude } = self.center;
        let north = (height / EARTH_RADIUS).to_deg();
        // The bounding box is widest where the area is nearest to a pole.
        let widest = if latitude < 0.0 { latitude - north } else { latitude + north };
        let east = (width / EARTH_RADIUS / widest.to_rad().cos()).to_deg();
        Bounds { longitude: (longitude - east, longitude + east), latitude: (latitude - north, latitude + north) }
    }
}

/// Whether the area does not extend to the center cell's neighbour in this direction.
fn is_beyond(center: &CellArea, bounds: &Bounds, east: i32, north: i32) -> bool {
    north < 0 && center.latitude.0 < bounds.latitude.0
        || north > 0 && center.latitude.1 > bounds.latitude.1
        || east < 0 && center.longitude.0 < bounds.longitude.0
        || east > 0 && center.longitude.1 > bounds.longitude.1
}

pub(super) fn range(cell: GridCell) -> ScoreRange {
    let (min, max) = cell.scores();
    ScoreRange {
        min: ScoreBound { score: min, is_exclusive: false },
        max: ScoreBound { score: max, is_exclusive: true },
    }
}
