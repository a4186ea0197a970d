//! Searches in a polygon, as Valkey's `BYPOLYGON` does them: longitudes and latitudes are treated as coordinates on a
//! plane.

use super::cell::{GridCell, SCORE_GRID, STEPS_MAX};
use super::search::range;
use super::{Angle, LATITUDE_MAX, LONGITUDE_MAX, Point};
use crate::zset::ScoreRange;

/// Less than the size of the smallest cell, in degrees.
const SLIGHTLY: f64 = 1e-9;

/// A closed polygon: each corner is connected with the next, and the last with the first.
#[derive(Clone, Debug, PartialEq)]
pub struct Polygon {
    corners: Vec<Point>,
    middle: Point,
}

impl Polygon {
    /// The fewest corners of a polygon.
    pub const CORNERS_MIN: usize = 3;

    /// `None` if there are too few corners.
    pub fn new(corners: Vec<Point>) -> Option<Polygon> {
        let middle = middle(&corners);
        (corners.len() >= Self::CORNERS_MIN).then_some(Polygon { corners, middle })
    }

    /// The distance from the center in meters, if the polygon contains the point.
    pub fn distance(&self, point: Point) -> Option<f64> {
        self.contains(point).then(|| self.middle.distance(point))
    }

    /// Ray casting: the point is inside if a ray to the east crosses an odd number of edges.
    fn contains(&self, point: Point) -> bool {
        let nexts = self.corners.iter().cycle().skip(1);
        let crossed = self.corners.iter().zip(nexts).filter(|&(&one, &other)| {
            let spans = (one.latitude > point.latitude) != (other.latitude > point.latitude);
            let slope = (other.longitude - one.longitude) / (other.latitude - one.latitude);
            spans && point.longitude < slope * (point.latitude - one.latitude) + one.longitude
        });
        crossed.count() % 2 == 1
    }

    /// The ranges of scores to search: the cells of the bounding box's corners. Cells are at least as large as the box,
    /// or a quarter of the globe.
    pub fn ranges(&self) -> Vec<ScoreRange> {
        let (west, east) = extremes(self.corners.iter().map(|corner| corner.longitude));
        let (south, north) = extremes(self.corners.iter().map(|corner| corner.latitude));
        let is_enough = |steps: &u32| {
            let parts = f64::from(1u32 << steps);
            2.0 * LONGITUDE_MAX / parts >= east - west && 2.0 * LATITUDE_MAX / parts >= north - south
        };
        let steps = (1..=STEPS_MAX).rev().find(is_enough).unwrap_or(1);
        // The largest coordinates are one past the last cell.
        let (east, north) = (east.min(LONGITUDE_MAX - SLIGHTLY), north.min(LATITUDE_MAX - SLIGHTLY));
        let mut cells: Vec<GridCell> = Vec::new();
        for (longitude, latitude) in [(west, south), (east, south), (west, north), (east, north)] {
            let cell = GridCell::of(Point { longitude, latitude }, &SCORE_GRID, steps);
            if !cells.contains(&cell) {
                cells.push(cell);
            }
        }
        cells.into_iter().map(range).collect()
    }
}

/// The center of the corners in space, projected to the surface.
fn middle(corners: &[Point]) -> Point {
    let (mut x, mut y, mut z) = (0.0, 0.0, 0.0);
    for corner in corners {
        let (longitude, latitude) = (corner.longitude.to_rad(), corner.latitude.to_rad());
        x += latitude.cos() * longitude.cos();
        y += latitude.cos() * longitude.sin();
        z += latitude.sin();
    }
    let count = corners.len() as f64;
    let (x, y, z) = (x / count, y / count, z / count);
    Point { longitude: y.atan2(x).to_deg(), latitude: z.atan2((x * x + y * y).sqrt()).to_deg() }
}

fn extremes(values: impl Iterator<Item = f64>) -> (f64, f64) {
    values.fold((f64::MAX, f64::MIN), |(min, max), value| (min.min(value), max.max(value)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn polygon(corners: &[(f64, f64)]) -> Polygon {
        let corners = corners.iter().map(|&(longitude, latitude)| Point::new(longitude, latitude).unwrap());
        Polygon::new(corners.collect()).unwrap()
    }

    fn at(longitude: f64, latitude: f64) -> Point {
        Point::new(longitude, latitude).unwrap()
    }

    #[test]
    fn a_polygon_may_be_concave() {
        let hook = polygon(&[(0.0, 0.0), (9.0, 0.0), (9.0, 9.0), (6.0, 9.0), (6.0, 3.0), (0.0, 3.0)]);
        assert!(hook.contains(at(1.0, 1.0)) && hook.contains(at(7.0, 8.0)));
        assert!(!hook.contains(at(3.0, 6.0)) && !hook.contains(at(10.0, 1.0)) && !hook.contains(at(1.0, -1.0)));
        let turned = Polygon::new(hook.corners.iter().rev().copied().collect()).unwrap();
        assert!(turned.contains(at(7.0, 8.0)) && !turned.contains(at(3.0, 6.0)));
    }

    #[test]
    fn the_ranges_cover_the_whole_polygon() {
        for corners in [
            [(12.0, 37.0), (12.0, 40.0), (16.0, 40.0)],
            [(-0.001, -0.001), (0.001, -0.001), (0.0, 0.001)],
            [(-180.0, -85.0), (180.0, -85.0), (0.0, 85.0)],
            [(0.0, -85.0), (180.0, -85.0), (180.0, 85.0)],
            [(-179.0, 10.0), (179.0, 10.0), (3.0, 10.5)],
        ] {
            let polygon = polygon(&corners);
            let ranges = polygon.ranges();
            assert!(ranges.len() <= 4);
            let (west, east) = extremes(corners.iter().map(|corner| corner.0));
            let (south, north) = extremes(corners.iter().map(|corner| corner.1));
            for step in 0..10_000 {
                let share = |number: i32| f64::from(number) / 99.0;
                let point = at(
                    west + share(step % 100) * (east - west) * 0.999,
                    south + share(step / 100) * (north - south) * 0.999,
                );
                let score = point.score();
                let is_there = ranges.iter().any(|range| (range.min.score..range.max.score).contains(&score));
                assert!(is_there || !polygon.contains(point), "{point:?} in {polygon:?}");
            }
        }
    }

    #[test]
    fn two_corners_make_no_polygon() {
        assert_eq!(Polygon::new(vec![at(0.0, 0.0), at(1.0, 1.0)]), None);
    }
}
