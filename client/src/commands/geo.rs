//! Commands of the group "Geo": [`GeoCommands`].

use super::commands;

commands! {
    /// Geographic coordinates in sorted sets.
    pub trait GeoCommands {
        /// Adds members with coordinates or updates them. Returns the number of new members.
        fn geoadd(key: key, places: args) -> u64 = "GEOADD";

        /// Returns the distance between two members.
        fn geodist(key: key, member1: arg, member2: arg) -> Option<f64> = "GEODIST";

        /// Returns the positions of members as geohash strings.
        fn geohash(key: key, members: arg) -> Vec<Option<String>> = "GEOHASH";

        /// Returns the coordinates of members.
        fn geopos(key: key, members: arg) -> Vec<Option<(f64, f64)>> = "GEOPOS";

        /// Returns the members in a circle or a box, or in a polygon with Valkey's `BYPOLYGON`.
        fn geosearch<T = String>(key: key, area: args) -> Vec<T> = "GEOSEARCH";

        /// Stores the members in a circle, a box or a polygon in a key.
        fn geosearchstore(destination: key, source: key, area: args) -> u64 = "GEOSEARCHSTORE";
    }
}
