//! The charts of the console, drawn as SVG by `plotters`.
//!
//! The SVG holds only numbers and units, never a name from the cluster. The page adds the title and the legend.

use std::ops::Range;

use plotters::{
    coord::Shift,
    drawing::DrawingAreaErrorKind,
    prelude::{
        AreaSeries, ChartBuilder, Color, DrawingArea, IntoDrawingArea, IntoFont, LineSeries, RGBColor, SVGBackend,
    },
};
use serde::Serialize;

use crate::{
    history::{History, Series, Window},
    wire::Sample,
};

/// The colours of stores, by id. `storeColor` in `assets/dom.js` has the same list.
const STORE_COLORS: [u32; 8] = [0x4cc2ff, 0xb18cff, 0x3ddc97, 0xffc857, 0xff8fb8, 0x5eead4, 0xc3e86b, 0x8fa8ff];
/// The colours of the series that describe the whole cluster.
const CLUSTER_COLORS: [u32; 2] = [0xe6ebf5, 0xff8a3d];
const GRID_COLOR: u32 = 0x242c3d;
const LABEL_COLOR: u32 = 0x8b97ad;

/// The height of a chart, in pixels.
const HEIGHT: u32 = 168;
/// The range of widths that a page can ask for, in pixels.
const WIDTH_LIMITS: (u32, u32) = (240, 1_600);
/// The space to the left and to the right of the plot, in pixels.
const MARGINS: (u32, u32) = (62, 16);

/// The unit of a chart's values.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Unit {
    /// A count or a rate, shown without a unit.
    Count,
    /// A duration in seconds, shown on a logarithmic axis.
    Seconds,
    /// A size in bytes, shown in B, KiB, MiB or GiB.
    Bytes,
    /// A percentage.
    Percent,
}

/// A vertical axis.
enum Axis {
    /// A linear axis that starts at 0. Its labels show a value divided by `divisor`, followed by `suffix`.
    Linear { divisor: f64, suffix: &'static str },
    /// A logarithmic axis, used for durations. On a linear axis, one slow statement would flatten all other latencies.
    Logarithmic,
}

impl Axis {
    /// Returns an axis for values from `min` to `max`, together with the range of plot coordinates that it covers.
    fn new(unit: Unit, min: f64, max: f64) -> (Axis, Range<f64>) {
        let scales: &[(f64, &str)] = match unit {
            Unit::Count => &[(1.0, ""), (1e3, "k"), (1e6, "M")],
            Unit::Bytes => &[(1.0, " B"), (1024.0, " KiB"), (1_048_576.0, " MiB"), (1_073_741_824.0, " GiB")],
            Unit::Percent => &[(1.0, " %")],
            Unit::Seconds => {
                let top = Axis::Logarithmic.position(max.max(0.01)).ceil();
                return (Axis::Logarithmic, Axis::Logarithmic.position(min).floor().min(top - 2.0)..top);
            }
        };

        let (divisor, suffix) = *scales.iter().rfind(|(divisor, _)| max >= *divisor).unwrap_or(&scales[0]);
        (Axis::Linear { divisor, suffix }, 0.0..(max / divisor * 1.15).max(1.0))
    }

    fn position(&self, value: f64) -> f64 {
        match self {
            Axis::Linear { divisor, .. } => value / divisor,
            Axis::Logarithmic => value.max(1e-5).log10(),
        }
    }

    fn label(&self, position: f64) -> String {
        match self {
            Axis::Linear { suffix, .. } => format!("{}{suffix}", round_to_hundredths(position)),
            Axis::Logarithmic if round_to_hundredths(position).fract() != 0.0 => String::new(),
            Axis::Logarithmic if round_to_hundredths(position) < 0.0 => {
                format!("{} ms", round_to_hundredths(10_f64.powf(position + 3.0)))
            }
            Axis::Logarithmic => format!("{} s", round_to_hundredths(10_f64.powf(position))),
        }
    }
}

/// Rounds to two decimal places. Adding zero turns -0 into 0.
fn round_to_hundredths(value: f64) -> f64 {
    (value * 100.0).round() / 100.0 + 0.0
}

/// A time series chart of the web console, with its data and its rendered SVG image.
#[derive(Debug, Serialize)]
pub struct Chart {
    /// The title shown above the chart.
    pub title: &'static str,
    /// The unit of the values.
    pub unit: Unit,
    /// The chart's time series, each drawn as one line.
    pub series: Vec<Series>,
    /// The CSS colour of each line.
    pub colors: Vec<String>,
    /// The chart as an SVG image. It is empty until `render` is called.
    pub svg: String,
    /// The x coordinates of the first and the last data point in the SVG image, in pixels.
    pub plot: (u32, u32),
}

fn per_second(amount: u64, sample: &Sample) -> f64 {
    amount as f64 * 1_000.0 / sample.interval_ms.max(1) as f64
}

/// Prepends a series named "total", the sum of all stores' series, to `series`. It has no values until `from_ms`.
fn with_total(mut series: Vec<Series>, window: Window, from_ms: u64) -> Vec<Series> {
    let is_complete = |point: usize| window.end_ms >= from_ms + (window.points - 1 - point) as u64 * window.step_ms;
    let sum = |point: usize| {
        series.iter().filter_map(|line| line.values[point]).reduce(|a, b| a + b).filter(|_| is_complete(point))
    };
    let total = Series { name: "total".to_owned(), store: 0, values: (0..window.points).map(sum).collect() };
    series.insert(0, total);
    series
}

/// Returns the chart called `name` with its data, but not yet rendered. Returns `None` for an unknown name.
pub fn chart(name: &str, history: &History, window: Window) -> Option<Chart> {
    let each = |value: fn(&Sample) -> f64| history.by_store(window, value);
    let summed = |value| with_total(each(value), window, history.complete_from_ms);
    let (title, unit, series) = match name {
        "throughput" => ("Statements per second", Unit::Count, summed(|s| per_second(s.statements, s))),
        "latency" => ("Statement latency", Unit::Seconds, history.latency(window)),
        "errors" => ("Errors per second", Unit::Count, summed(|s| per_second(s.errors, s))),
        "sessions" => ("Sessions", Unit::Count, summed(|s| s.sessions as f64)),
        "cpu" => ("CPU", Unit::Percent, each(|s| per_second(s.cpu_us, s) / 10_000.0)),
        "memory" => ("Resident memory", Unit::Bytes, each(|s| s.resident_bytes as f64)),
        "disk_writes" => ("Disk writes per second", Unit::Bytes, each(|s| per_second(s.written_bytes, s))),
        "disk_space" => ("Free disk space", Unit::Bytes, each(|s| s.disk_available_bytes as f64)),
        _ => return None,
    };

    let colors = series.iter().enumerate().map(|(at, line)| format!("#{:06x}", color(at, line))).collect();
    Some(Chart { title, unit, series, colors, svg: String::new(), plot: (0, 0) })
}

fn color(position: usize, series: &Series) -> u32 {
    match series.store {
        0 => CLUSTER_COLORS[position % CLUSTER_COLORS.len()],
        store => STORE_COLORS[((store - 1) % STORE_COLORS.len() as u64) as usize],
    }
}

fn rgb(color: u32) -> RGBColor {
    let [_, red, green, blue] = color.to_be_bytes();
    RGBColor(red, green, blue)
}

type DrawResult = Result<(), DrawingAreaErrorKind<std::io::Error>>;

impl Chart {
    /// Renders the chart into `self.svg`. `width` is in pixels, and is clamped to `WIDTH_LIMITS`.
    pub fn render(&mut self, window: Window, width: u32) -> Result<(), String> {
        let width = width.clamp(WIDTH_LIMITS.0, WIDTH_LIMITS.1);
        let mut svg = String::new();
        let drawn = self.draw(&SVGBackend::with_string(&mut svg, (width, HEIGHT)).into_drawing_area(), window);
        self.svg = svg;
        self.plot = (MARGINS.0, width - MARGINS.1);
        drawn.map_err(|error| error.to_string())
    }

    fn draw(&self, area: &DrawingArea<SVGBackend<'_>, Shift>, window: Window) -> DrawResult {
        let values = || self.series.iter().flat_map(|line| line.values.iter().flatten().copied());
        let (axis, range) = Axis::new(self.unit, values().fold(f64::MAX, f64::min), values().fold(0.0, f64::max));
        let minutes = |point: usize| (point as f64 + 1.0 - window.points as f64) * window.step_ms as f64 / 60_000.0;

        let mut chart = ChartBuilder::on(area)
            .margin_top(8)
            .margin_right(MARGINS.1)
            .y_label_area_size(MARGINS.0)
            .x_label_area_size(22)
            .build_cartesian_2d(minutes(0)..0.0, range.clone())?;

        chart
            .configure_mesh()
            .disable_x_mesh()
            .max_light_lines(0)
            .bold_line_style(rgb(GRID_COLOR))
            .axis_style(rgb(GRID_COLOR))
            .label_style(("sans-serif", 14).into_font().color(&rgb(LABEL_COLOR)))
            .x_labels(7)
            .y_labels(if let Axis::Logarithmic = axis { (range.end - range.start) as usize + 1 } else { 5 })
            .x_label_formatter(&|x| {
                if round_to_hundredths(*x) == 0.0 { "now".to_owned() } else { format!("{}m", round_to_hundredths(*x)) }
            })
            .y_label_formatter(&|y| axis.label(*y))
            .draw()?;

        for (position, line) in self.series.iter().enumerate() {
            let color = rgb(color(position, line));
            let points =
                line.values.iter().enumerate().map(|(at, value)| Some((minutes(at), axis.position((*value)?))));
            // A line is interrupted where a node has no samples.
            for run in Vec::from_iter(points).split(Option::is_none).filter(|run| !run.is_empty()) {
                let run = run.iter().flatten().copied();
                if line.store == 0 {
                    chart.draw_series(AreaSeries::new(run.clone(), range.start, color.mix(0.07)))?;
                }
                chart.draw_series(LineSeries::new(run, color.stroke_width(2)))?;
            }
        }
        area.present()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throughput_is_summed_and_drawn() {
        let mut history = History::default();
        let window = Window::new(60_000, 60_000);
        for (store, at_ms) in [(1, 55_000), (1, 60_000), (2, 60_000)] {
            history.push(store, Sample { at_ms, interval_ms: 5_000, statements: 10_000, ..Sample::default() });
        }
        let mut throughput = chart("throughput", &history, window).unwrap();
        assert_eq!(throughput.series[0].values[10..], [None, Some(2_000.0), Some(4_000.0)]);
        history.complete_from_ms = 58_000;
        assert_eq!(chart("throughput", &history, window).unwrap().series[0].values[10..], [None, None, Some(4_000.0)]);
        throughput.render(window, u32::MAX).unwrap();
        assert!(throughput.svg.contains("4k") && throughput.svg.ends_with("</svg>\n"), "{}", throughput.svg);
    }

    #[test]
    fn latency_has_a_logarithmic_axis() {
        let (axis, range) = Axis::new(Unit::Seconds, 0.0004, 3.0);
        assert_eq!(range, -4.0..1.0);
        assert_eq!([-4.0, -1.0, -0.5, 1.0].map(|position| axis.label(position)), ["0.1 ms", "100 ms", "", "10 s"]);
    }

    #[test]
    fn an_empty_history_is_drawn() {
        let window = Window::new(0, 0);
        chart("latency", &History::default(), window).unwrap().render(window, 0).unwrap();
        assert!(chart("other", &History::default(), window).is_none());
    }
}
