//! An SVG bar chart of ratios, with a group for each row and a bar for each setting.
//!
//! The axis is linear and starts at zero. The background is opaque, so the chart is also readable
//! on a dark page.

use super::{Row, Spread, ratio};
use crate::results::Measure;
use crate::setting::Setting;
use crate::workload::Workload;

/// Width of the labels to the left of the bars. All lengths are in pixels.
const LEFT: f64 = 330.0;
pub(super) const PLOT_WIDTH: f64 = 420.0;
const WIDTH: f64 = LEFT + PLOT_WIDTH + 120.0;
/// Height of the title and the legend.
const TOP: f64 = 92.0;
/// Distance between the bars of a group, and between lines of text.
const LINE: f64 = 16.0;
const EXPLANATION: &str = "Time to acquire and release a lock. A bar shows the median of the runs, \
                           and its line shows their range.";

pub(super) fn draw(settings: &[Setting], rows: &[Row]) -> String {
    let cells = rows.iter().flat_map(|row| &row.cells);
    let scale = PLOT_WIDTH / cells.map(|cell| cell.ratio.max).fold(1.0, f64::max);
    let group = (settings.len().max(3) + 1) as f64 * LINE;
    let bottom = TOP + rows.len() as f64 * group;
    let (height, parity) = (bottom + 1.5 * LINE, LEFT + scale);
    let title = "rm's time divided by the other service's time (lower is better)";
    let mut svg = vec![
        format!(
            "<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{height}' \
             viewBox='0 0 {WIDTH} {height}' role='img' font-family='sans-serif' font-size='12'>"
        ),
        format!("<title>{title}</title>"),
        "<rect width='100%' height='100%' fill='white'/>".to_owned(),
        text(LINE, LINE, "font-size='15' font-weight='bold'", title),
        text(LINE, 38.0, "fill='#555'", EXPLANATION),
        format!(
            "<path d='M{parity:.1} {}V{bottom}' stroke='#999' stroke-dasharray='4'/>",
            TOP - 6.0
        ),
        text(parity - 20.0, bottom, "text-anchor='end'", "← rm is faster"),
        text(parity, bottom, "text-anchor='middle'", "1"),
        text(parity + 20.0, bottom, "", "rm is slower →"),
        text(LEFT, bottom, "text-anchor='middle'", "0"),
    ];
    for (index, &setting) in settings.iter().enumerate() {
        let x = LEFT + 130.0 * index as f64;
        svg.push(bar(x, 62.0, 13.0, setting));
        svg.push(text(x + 18.0, 62.0, "", setting.title()));
    }
    for (index, row) in rows.iter().enumerate() {
        let top = TOP + index as f64 * group;
        let (name, detail) = describe(row.workload);
        let name = if matches!(row.measure, Measure::CpuTime) {
            format!("CPU time: {}", name.to_lowercase())
        } else {
            name.to_owned()
        };
        let rival = format!("Compared with {}", row.rival);
        svg.push(text(LINE, top, "font-weight='bold'", &name));
        svg.push(text(LINE, top + LINE, "fill='#555'", detail));
        svg.push(text(LINE, top + 2.0 * LINE, "fill='#555'", &rival));
        for (index, (cell, &setting)) in row.cells.iter().zip(settings).enumerate() {
            let Spread { min, median, max } = cell.ratio;
            let y = top + index as f64 * LINE;
            let [from, to] = [min, max].map(|ratio| LEFT + ratio * scale);
            svg.push(bar(LEFT, y, median * scale, setting));
            svg.push(format!(
                "<path d='M{from:.1} {}H{to:.1}' stroke='black'/>",
                y + 6.5
            ));
            svg.push(text(to + 5.0, y, "", &ratio(median)));
        }
    }
    svg.join("\n") + "\n</svg>\n"
}

/// Returns a name and a description of `workload` for a reader who does not know the benchmark.
const fn describe(workload: Workload) -> (&'static str, &'static str) {
    match workload {
        Workload::Zipf => (
            "Mostly reads",
            "4 clients, 1,000 locks, 95% reads, 5% writes",
        ),
        Workload::Hot => ("One popular lock", "8 clients, 90% reads, 10% writes"),
        Workload::PingPong => (
            "Two writers in one process",
            "Time to pass the lock to the other writer",
        ),
        Workload::PingPongProcesses => (
            "Two writers in separate processes",
            "Time to pass the lock to the other writer",
        ),
        Workload::Starve => (
            "A writer among 8 readers",
            "Each reader holds the lock for 1 ms",
        ),
        Workload::FirstUse => (
            "First use of a lock",
            "One client takes new locks, one at a time",
        ),
        Workload::FirstUseMany => (
            "First use of many locks",
            "One client takes new locks, 64 at a time",
        ),
        Workload::Elsewhere => (
            "A lock that another client used last",
            "The other client has already released it",
        ),
    }
}

fn bar(x: f64, y: f64, width: f64, setting: Setting) -> String {
    let fill = match setting {
        Setting::Idle => "#56b4e9",
        Setting::Busy => "#e69f00",
        Setting::Delayed => "#009e73",
    };
    format!("<rect x='{x}' y='{y}' width='{width:.1}' height='13' fill='{fill}'/>")
}

/// Draws one line of text. `content` must not contain markup characters.
fn text(x: f64, top: f64, attributes: &str, content: &str) -> String {
    format!(
        "<text x='{x:.1}' y='{}' {attributes}>{content}</text>",
        top + 11.0
    )
}
