//! The plot of some lives, with the age in days from left to right.

use std::error::Error;
use std::path::Path;

use plotters::prelude::{
    BLACK, ChartBuilder, Color, IntoDrawingArea, LineSeries, PathElement, RGBColor, SVGBackend,
    SeriesLabelPosition, WHITE,
};
use raftkv_tests::ageing::{DAY, Quantity, Record};

const QUANTITIES: [Quantity; 4] = [
    Quantity::Cpu("list 500 keys"),
    Quantity::Heap,
    Quantity::Disk,
    Quantity::Descriptors,
];

/// Blue and orange, which readers with any kind of colour blindness can tell apart.
const COLOURS: [RGBColor; 2] = [RGBColor(0, 114, 178), RGBColor(213, 94, 0)];

pub(crate) fn draw(file: &Path, records: &[(&str, Record)]) -> Result<(), Box<dyn Error>> {
    let page = SVGBackend::new(file, (1000, 620)).into_drawing_area();
    page.fill(&WHITE)?;
    for (quantity, area) in QUANTITIES.into_iter().zip(page.split_evenly((2, 2))) {
        let line = |record: &Record| {
            let point = |&(flush, value): &(u64, f64)| (flush as f64 / DAY as f64, quantity.shown(value));
            Vec::from_iter(record.samples(quantity).iter().map(point))
        };
        let points = records.iter().flat_map(|(_, record)| line(record));
        let (days, highest) = points.fold((1.0, 1.0), |(days, highest), (day, value)| {
            (day.max(days), value.max(highest))
        });
        let mut chart = ChartBuilder::on(&area)
            .caption(quantity.to_string(), ("sans-serif", 18))
            .margin(12)
            .x_label_area_size(36)
            .y_label_area_size(52)
            .build_cartesian_2d(0.0..days, 0.0..1.3 * highest)?;
        let whole = |value: &f64| format!("{value:.0}");
        let mut mesh = chart.configure_mesh();
        mesh.max_light_lines(0).x_labels(8).y_labels(5).x_desc("days");
        mesh.x_label_formatter(&whole).y_label_formatter(&whole).draw()?;
        for ((name, record), colour) in records.iter().zip(COLOURS) {
            let style = colour.stroke_width(2);
            let drawn = chart.draw_series(LineSeries::new(line(record), style))?;
            drawn
                .label(*name)
                .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], style));
        }
        let mut legend = chart.configure_series_labels();
        legend
            .position(SeriesLabelPosition::UpperRight)
            .background_style(WHITE)
            .border_style(BLACK.mix(0.2))
            .draw()?;
    }
    Ok(page.present()?)
}
