//! The measurements of a run, their plots, and the summary.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use plotters::prelude::{
    BLACK, ChartBuilder, Color, IntoDrawingArea, LineSeries, Palette, Palette99, PathElement, SVGBackend,
    SeriesLabelPosition, WHITE,
};

use crate::Result;
use crate::loads::Measured;
use crate::machine::Usage;

const PLOTS: [&str; 4] = [
    "memory in MiB",
    "disk in MiB",
    "descriptors",
    "99th percentile in ms",
];

/// Minutes since the start, each with a value.
type Line = Vec<(f64, f64)>;

pub(crate) struct Report {
    began: Instant,
    /// The named lines of each plot.
    plots: [BTreeMap<String, Line>; PLOTS.len()],
    /// The results of each kind of fault.
    faults: BTreeMap<&'static str, Rounds>,
    checked: usize,
    operations: u64,
}

#[derive(Default)]
struct Rounds {
    count: usize,
    longest_recovery: Duration,
    errors: BTreeMap<String, u64>,
}

pub(crate) fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

impl Report {
    pub(crate) fn new() -> Report {
        Report {
            began: Instant::now(),
            plots: Default::default(),
            faults: BTreeMap::new(),
            checked: 0,
            operations: 0,
        }
    }

    fn minutes(&self) -> f64 {
        self.began.elapsed().as_secs_f64() / 60.0
    }

    fn note(&mut self, plot: usize, name: &str, value: f64) {
        let point = (self.minutes(), value);
        self.plots[plot].entry(name.to_owned()).or_default().push(point);
    }

    pub(crate) fn note_usage(&mut self, name: &str, usage: Option<Usage>) {
        let values = usage.map(|usage| [usage.memory_mib, usage.disk_mib, usage.descriptors]);
        for (plot, value) in values.into_iter().flatten().enumerate() {
            self.note(plot, name, value);
        }
    }

    pub(crate) fn note_round(
        &mut self,
        fault: &'static str,
        recovery: Duration,
        checked: usize,
        loads: &[Measured],
    ) {
        let rounds = self.faults.entry(fault).or_default();
        rounds.count += 1;
        rounds.longest_recovery = rounds.longest_recovery.max(recovery);
        for (error, count) in loads.iter().flat_map(|load| &load.errors) {
            *rounds.errors.entry(error.clone()).or_default() += count;
        }
        self.checked += checked;
        for load in loads {
            self.operations += load.operations;
            self.note(PLOTS.len() - 1, load.load, load.latency_ms);
        }
    }

    /// Writes `report.md` and `plots.svg`, and returns the text of the former.
    pub(crate) fn write(&self, directory: &Path, failure: Option<String>) -> Result<String> {
        let text = self.summary(failure)?;
        std::fs::write(directory.join("report.md"), &text)?;
        self.draw(&directory.join("plots.svg"))?;
        Ok(text)
    }

    fn summary(&self, failure: Option<String>) -> Result<String> {
        let verdict = failure.map_or("All checks have passed.".to_owned(), |failure| {
            format!("**Failed:** {failure}")
        });
        let (minutes, operations, checked) = (self.minutes(), self.operations, self.checked);
        let mut text = format!(
            "{minutes:.0} minutes, {operations} operations of the loads, and {checked} in checked histories. {verdict}\n\n\
             | fault | rounds | longest time from its end until all nodes are ready | errors of the loads |\n|---|---|---|---|\n"
        );
        for (fault, rounds) in &self.faults {
            let errors = Vec::from_iter(
                rounds
                    .errors
                    .iter()
                    .map(|(error, count)| format!("{count} {error}")),
            );
            let errors = if errors.is_empty() {
                "none".to_owned()
            } else {
                errors.join(", ")
            };
            writeln!(
                text,
                "| {fault} | {} | {:.1?} | {errors} |",
                rounds.count, rounds.longest_recovery
            )?;
        }
        text += "\n| median in each quarter of the run | first | second | third | fourth |\n|---|---|---|---|---|\n";
        for (title, lines) in PLOTS.iter().zip(&self.plots) {
            for (name, line) in lines {
                let cells = (0..4).map(|quarter| {
                    let within = line
                        .iter()
                        .filter(|(at, _)| (4.0 * at / minutes).floor().min(3.0) == f64::from(quarter));
                    median(within.map(|(_, value)| *value))
                        .map_or(String::new(), |value| format!("{value:.1}"))
                });
                writeln!(
                    text,
                    "| {name}, {title} | {} |",
                    Vec::from_iter(cells).join(" | ")
                )?;
            }
        }
        Ok(text + "\n![plots](plots.svg)\n")
    }

    fn draw(&self, file: &Path) -> Result<()> {
        let page = SVGBackend::new(file, (1100, 700)).into_drawing_area();
        page.fill(&WHITE)?;
        for ((title, lines), area) in PLOTS.iter().zip(&self.plots).zip(page.split_evenly((2, 2))) {
            let highest = lines
                .values()
                .flatten()
                .map(|(_, value)| *value)
                .fold(1.0, f64::max);
            let mut chart = ChartBuilder::on(&area)
                .caption(title, ("sans-serif", 18))
                .margin(12)
                .x_label_area_size(36)
                .y_label_area_size(52)
                // The legend needs the space on the right.
                .build_cartesian_2d(0.0..1.25 * self.minutes(), 0.0..1.05 * highest)?;
            chart
                .configure_mesh()
                .max_light_lines(0)
                .x_desc("minutes")
                .draw()?;
            for (place, (name, line)) in lines.iter().enumerate() {
                let colour = Palette99::pick(place).to_rgba();
                let drawn = chart.draw_series(LineSeries::new(line.iter().copied(), colour))?;
                drawn
                    .label(name)
                    .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], colour));
            }
            let mut legend = chart.configure_series_labels();
            legend
                .position(SeriesLabelPosition::UpperRight)
                .background_style(WHITE)
                .border_style(BLACK)
                .draw()?;
        }
        Ok(page.present()?)
    }
}
