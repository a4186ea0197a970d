//! The metrics of origins.

use super::exposition::Exposition;
use super::exposition::MetricType::{Counter, Gauge};
use larder_engine::Engine;

pub fn write(engine: &Engine, out: &mut Exposition) {
    let origins = engine.read_through.all_origins();
    let Some(first) = origins.first() else { return };
    for (at, (name, help, _)) in first.counters().into_iter().enumerate() {
        out.start(&format!("larder_origin_{name}_total"), Counter, help);
        origins.iter().for_each(|origin| out.sample(&[("origin", &origin.name)], origin.counters()[at].2));
    }
    for (at, (name, help, _)) in first.gauges().into_iter().enumerate() {
        out.start(&format!("larder_origin_{name}"), Gauge, help);
        origins.iter().for_each(|origin| out.sample(&[("origin", &origin.name)], origin.gauges()[at].2));
    }
    out.start("larder_origin_errors_total", Counter, "Failed origin requests, by kind.");
    for origin in origins {
        origin.failures().for_each(|(kind, count)| out.sample(&[("origin", &origin.name), ("kind", kind)], count));
    }
}
