//! A summary of several runs: our figures divided by those of Redis or PostgreSQL.
//!
//! Each ratio is computed within one run, because the machine's speed varies between runs.

mod chart;

use rm_bench::stats::median;
use rm_bench::table::{header, row};

use crate::contest::Recipe;
use crate::results::{Measure, Results, time};
use crate::setting::Setting;
use crate::workload::Workload;

/// The workloads of a summary unless others are selected. All need messages to the server.
pub(crate) const WORKLOADS: [Workload; 5] = [
    Workload::Zipf,
    Workload::PingPong,
    Workload::PingPongProcesses,
    Workload::FirstUse,
    Workload::Elsewhere,
];

/// Returns the recipes with which a workload is compared. In each run, the lowest figure counts.
pub(crate) const fn rivals(workload: Workload) -> &'static [Recipe] {
    match workload {
        Workload::FirstUse | Workload::FirstUseMany | Workload::Elsewhere => {
            &[Recipe::RedisExclusive]
        }
        Workload::PingPong | Workload::PingPongProcesses => &[Recipe::Postgres],
        Workload::Zipf | Workload::Hot | Workload::Starve => &[Recipe::Redis, Recipe::Postgres],
    }
}

/// The results of all runs, grouped by setting.
#[derive(Debug)]
pub(crate) struct Summary {
    pub(crate) settings: Vec<(Setting, Vec<Results>)>,
}

/// One measure of one workload, with a cell for each setting.
#[derive(Debug)]
struct Row {
    workload: Workload,
    measure: Measure,
    rival: String,
    cells: Vec<Cell>,
}

/// The ratios of all runs, and the medians of their numerators and denominators.
#[derive(Debug)]
struct Cell {
    ratio: Spread,
    ours: f64,
    theirs: f64,
}

/// The median and range of a figure over the runs.
#[derive(Clone, Copy, Debug)]
struct Spread {
    min: f64,
    median: f64,
    max: f64,
}

impl Summary {
    /// Formats the summary as one Markdown table.
    pub(crate) fn table(&self) -> String {
        let settings = self.settings.iter().map(|(setting, _)| setting.title());
        let mut lines = vec![header(&row("Workload | Measure | Compared with", settings))];
        for Row {
            workload,
            measure,
            rival,
            cells,
        } in self.rows()
        {
            let cells = cells.iter().map(|cell| {
                let [ours, theirs] = [cell.ours, cell.theirs].map(time);
                format!("{}<br>{ours} / {theirs}", cell.ratio.format(ratio))
            });
            let titles = [workload.title(), measure.title(), &rival];
            lines.push(row(&titles.join(" | "), cells));
        }
        let round_trips = self.settings.iter().map(|(_, runs)| {
            Spread::of(runs.iter().map(|run| run.round_trip.as_nanos() as f64)).format(time)
        });
        lines.push(row("bare round trip | time | –", round_trips));
        lines.join("\n")
    }

    /// Draws the ratios of time and CPU time as an SVG image.
    pub(crate) fn chart(&self) -> String {
        let mut rows = self.rows();
        rows.retain(|row| matches!(row.measure, Measure::Time | Measure::CpuTime));
        let settings: Vec<_> = self.settings.iter().map(|(setting, _)| *setting).collect();
        chart::draw(&settings, &rows)
    }

    fn rows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        let Some(first) = self.settings.first().and_then(|(_, runs)| runs.first()) else {
            return rows;
        };
        for workload in first.workloads() {
            let present = rivals(workload)
                .iter()
                .filter(|it| first.recipes.contains(it));
            let titles: Vec<_> = present.map(|recipe| recipe.title()).collect();
            let rival = match titles[..] {
                [only] => only.to_owned(),
                _ => format!("the faster of {}", titles.join(" and ")),
            };
            for measure in Measure::ALL {
                let cells = self
                    .settings
                    .iter()
                    .map(|(_, runs)| Cell::of(runs, workload, measure));
                if let Some(cells) = cells.collect() {
                    rows.push(Row {
                        workload,
                        measure,
                        rival: rival.clone(),
                        cells,
                    });
                }
            }
        }
        rows
    }
}

impl Cell {
    /// Returns `None` if the workload does not have the measure.
    fn of(runs: &[Results], workload: Workload, measure: Measure) -> Option<Self> {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for run in runs {
            let figure = |recipe: &Recipe| run.figure(*recipe, workload, measure);
            ours.push(figure(&Recipe::Ours)?);
            theirs.push(
                rivals(workload)
                    .iter()
                    .filter_map(figure)
                    .reduce(f64::min)?,
            );
        }
        Some(Self {
            ratio: Spread::of(ours.iter().zip(&theirs).map(|(ours, theirs)| ours / theirs)),
            ours: median(ours),
            theirs: median(theirs),
        })
    }
}

impl Spread {
    fn of(figures: impl Iterator<Item = f64> + Clone) -> Self {
        Self {
            min: figures.clone().fold(f64::NAN, f64::min),
            max: figures.clone().fold(f64::NAN, f64::max),
            median: median(figures.collect()),
        }
    }

    fn format(self, unit: fn(f64) -> String) -> String {
        let [median, min, max] = [self.median, self.min, self.max].map(unit);
        format!("**{median}** ({min} to {max})")
    }
}

/// Formats a ratio, with more decimal places if it is small.
fn ratio(ratio: f64) -> String {
    let places = (1.0 - ratio.log10().floor()).clamp(2.0, 5.0) as usize;
    format!("{ratio:.places$}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::Series;
    use crate::workload::Sample;

    /// Builds a summary from the Zipf times of rm, Redis and PostgreSQL in each run.
    fn summary(runs: &[[f64; 3]]) -> Summary {
        let recipes = [Recipe::Ours, Recipe::Redis, Recipe::Postgres];
        let series = |(recipe, nanos)| Series {
            recipe,
            workload: Workload::Zipf,
            samples: vec![Sample {
                nanos,
                ..Sample::default()
            }],
        };
        let runs = runs.iter().map(|&times| Results {
            recipes: recipes.into(),
            series: recipes.into_iter().zip(times).map(series).collect(),
            ..Results::default()
        });
        Summary {
            settings: vec![(Setting::Busy, runs.collect())],
        }
    }

    #[test]
    fn ratios_compare_with_the_faster_peer_of_the_same_run() {
        let table =
            summary(&[[10.0, 20.0, 90.0], [20.0, 900.0, 100.0], [90.0, 30.0, 40.0]]).table();
        assert!(
            table.contains("| **0.50** (0.20 to 3.00)<br>20 ns / 30 ns |"),
            "{table}"
        );
    }

    #[test]
    fn chart_is_scaled_to_the_largest_ratio() {
        let chart = summary(&[[1.0, 1.0, 1.0], [2.0, 1.0, 1.0], [4.0, 1.0, 1.0]]).chart();
        let half = format!("width='{:.1}'", chart::PLOT_WIDTH / 2.0);
        assert!(chart.contains(&half), "{chart}");
    }

    #[test]
    fn small_ratios_keep_two_digits() {
        assert_eq!(
            [0.001_23, 0.456, 12.0].map(ratio),
            ["0.0012", "0.46", "12.00"]
        );
    }
}
