//! An SVG bar chart of ratios, with a group for each row and a bar for each setting.
//!
//! The axis is linear and starts at zero. The background is opaque, so the chart is also readable
//! on a dark page.

use super::{Row, Spread, ratio};
use crate::setting::Setting;

/// Width of the labels to the left of the bars. All lengths are in pixels.
const LEFT: f64 = 330.0;
pub(super) const PLOT_WIDTH: f64 = 420.0;
const WIDTH: f64 = LEFT + PLOT_WIDTH + 60.0;
/// Height of the title and the legend.
const TOP: f64 = 76.0;
/// Distance between the bars of a group, and between lines of text.
const LINE: f64 = 16.0;

pub(super) fn draw(settings: &[Setting], rows: &[Row]) -> String {
    let cells = rows.iter().flat_map(|row| &row.cells);
    let scale = PLOT_WIDTH / cells.map(|cell| cell.ratio.max).fold(1.0, f64::max);
    let group = (settings.len().max(2) + 1) as f64 * LINE;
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
        text(
            LINE,
            44.0,
            "fill='#555'",
            "Bars: median of the runs. Lines: range.",
        ),
        format!(
            "<path d='M{parity:.1} {}V{bottom}' stroke='#999' stroke-dasharray='4'/>",
            TOP - 6.0
        ),
        text(parity - 3.0, bottom, "", "1 = equal"),
        text(LEFT, bottom, "text-anchor='middle'", "0"),
    ];
    for (index, &setting) in settings.iter().enumerate() {
        let x = LEFT + 130.0 * index as f64;
        svg.push(bar(x, 44.0, 13.0, setting));
        svg.push(text(x + 18.0, 44.0, "", setting.title()));
    }
    for (index, row) in rows.iter().enumerate() {
        let top = TOP + index as f64 * group;
        let subtitle = format!("{} vs. {}", row.measure.title(), row.rival);
        svg.push(text(LINE, top, "font-weight='bold'", row.workload.title()));
        svg.push(text(LINE, top + LINE, "fill='#555'", &subtitle));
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
