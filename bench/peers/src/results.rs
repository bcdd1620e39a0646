//! Benchmark results, formatted as a Markdown table.

use std::time::Duration;

use rm_bench::stats::median;
use rm_bench::table::{header, row};

use crate::contest::{Footprint, Recipe};
use crate::workload::{Latencies, Sample, Workload};

/// A figure that is reported for a workload.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Measure {
    Time,
    TimePerAcquire,
    MedianLatency,
    TailLatency,
    CpuTime,
}

impl Measure {
    pub(crate) const ALL: [Self; 5] = [
        Self::Time,
        Self::TimePerAcquire,
        Self::MedianLatency,
        Self::TailLatency,
        Self::CpuTime,
    ];

    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Time => "time",
            Self::TimePerAcquire => "time per acquire",
            Self::MedianLatency => "acquire p50",
            Self::TailLatency => "acquire p99",
            Self::CpuTime => "CPU time",
        }
    }
}

/// The samples from all rounds of one workload with one recipe.
#[derive(Clone, Debug)]
pub(crate) struct Series {
    pub(crate) recipe: Recipe,
    pub(crate) workload: Workload,
    pub(crate) samples: Vec<Sample>,
}

/// A server that was benchmarked.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) name: &'static str,
    pub(crate) version: String,
    pub(crate) settings: String,
}

/// All results of a run.
#[derive(Debug, Default)]
pub(crate) struct Results {
    /// The bare round-trip time in the run's setting.
    pub(crate) round_trip: Duration,
    pub(crate) recipes: Vec<Recipe>,
    pub(crate) entries: Vec<Entry>,
    pub(crate) series: Vec<Series>,
    pub(crate) footprints: Vec<(Recipe, Footprint)>,
}

impl Series {
    /// Returns the median wait time in nanoseconds. If no waits were recorded, returns the median
    /// of the rounds' times per operation.
    fn median(&self) -> f64 {
        let waits = self.waits();
        if waits.is_empty() {
            median(self.samples.iter().map(|sample| sample.nanos).collect())
        } else {
            median(waits)
        }
    }

    /// Converts the time per handover into the time per acquire, which counts a holder's reuse too.
    fn nanos_per_acquire(&self) -> f64 {
        let each = |sample: &Sample| {
            sample.nanos * sample.latencies.count() as f64 / sample.operations.max(1) as f64
        };
        median(self.samples.iter().map(each).collect())
    }

    fn waits(&self) -> Vec<f64> {
        let waits = self.samples.iter().flat_map(|sample| &sample.waits);
        waits.map(|wait| wait.as_nanos() as f64).collect()
    }

    fn longest(&self) -> Option<f64> {
        self.waits().into_iter().reduce(f64::max)
    }

    fn starved(&self) -> u64 {
        self.samples.iter().map(|sample| sample.starved).sum()
    }

    /// Returns the combined server and client CPU time per operation, in nanoseconds.
    fn cpu_nanos(&self) -> Option<f64> {
        let each = |sample: &Sample| {
            Some(sample.cpu_time?.as_nanos() as f64 / sample.operations.max(1) as f64)
        };
        let rounds: Vec<_> = self.samples.iter().filter_map(each).collect();
        (!rounds.is_empty()).then(|| median(rounds))
    }

    /// Returns a percentile of the acquire latencies of all rounds, in nanoseconds.
    fn latency(&self, percent: u8) -> Option<f64> {
        let mut all = Latencies::default();
        for sample in &self.samples {
            all.merge(&sample.latencies);
        }
        all.percentile(percent)
    }

    /// Formats the table cell, without the ratio to our own result.
    fn cell(&self) -> String {
        let median = time(self.median());
        match (self.longest(), self.starved()) {
            (None, _) => median,
            (Some(longest), 0) => format!("{median}, at most {}", time(longest)),
            (Some(_), starved) => format!("{median}, starved {starved} of {}", self.waits().len()),
        }
    }
}

impl Results {
    fn of(&self, recipe: Recipe, workload: Workload) -> Option<&Series> {
        let mut all = self.series.iter();
        all.find(|series| series.recipe == recipe && series.workload == workload)
    }

    /// Returns a figure for the tables, or `None` if the tables omit it or it was not measured.
    pub(crate) fn figure(
        &self,
        recipe: Recipe,
        workload: Workload,
        measure: Measure,
    ) -> Option<f64> {
        let series = self.of(recipe, workload)?;
        match measure {
            Measure::Time => Some(series.median()),
            Measure::TimePerAcquire => {
                (workload == Workload::PingPongProcesses).then(|| series.nanos_per_acquire())
            }
            Measure::MedianLatency => series.latency(50),
            Measure::TailLatency => series.latency(99),
            Measure::CpuTime => series
                .cpu_nanos()
                .filter(|_| workload == Workload::FirstUse),
        }
    }

    pub(crate) fn workloads(&self) -> Vec<Workload> {
        let mut all: Vec<Workload> = self.series.iter().map(|series| series.workload).collect();
        all.dedup();
        all
    }

    /// Formats the results as a Markdown table.
    pub(crate) fn table(&self) -> String {
        let titles = self.recipes.iter().map(|recipe| recipe.title().to_owned());
        let mut lines = vec![header(&row("", titles))];
        for workload in self.workloads() {
            lines.extend(Measure::ALL.iter().filter_map(|&it| self.row(workload, it)));
        }
        if !self.footprints.is_empty() {
            let server = |footprint: Footprint| footprint.server_each();
            let client = |footprint: Footprint| footprint.client_each();
            lines.push(self.memory("memory of the server for each lock held", server));
            let kept = |footprint: Footprint| footprint.kept_each();
            lines.push(self.memory("memory of the client for each", client));
            lines.push(self.memory("the same, when it gave it back", kept));
        }
        lines.join("\n")
    }

    /// Formats a table row, or returns `None` if the workload does not have the measure.
    fn row(&self, workload: Workload, measure: Measure) -> Option<String> {
        let ours = self.figure(Recipe::Ours, workload, measure)?;
        let cell = |recipe| {
            let figure = self.figure(recipe, workload, measure)?;
            let text = if measure == Measure::Time {
                self.of(recipe, workload)?.cell()
            } else {
                time(figure)
            };
            Some(with_ratio(text, recipe, Some(figure / ours)))
        };
        let cells = self
            .recipes
            .iter()
            .map(|&it| cell(it).unwrap_or_else(|| "–".into()));
        let mut title = workload.title().to_owned();
        if measure != Measure::Time {
            title = format!("{title}: {}", measure.title());
        }
        Some(row(&title, cells))
    }

    fn memory(&self, title: &str, each: impl Fn(Footprint) -> f64) -> String {
        let of = |recipe: Recipe| {
            let mut all = self.footprints.iter();
            let found = all.find(|(other, _)| *other == recipe);
            found.map(|(_, footprint)| each(*footprint))
        };
        let ours = of(Recipe::Ours);
        let cells = self.recipes.iter().map(|&recipe| match of(recipe) {
            None => "–".to_owned(),
            Some(bytes) => {
                let ratio = ours.map(|ours| bytes / ours);
                with_ratio(format!("{bytes:.0} B"), recipe, ratio)
            }
        });
        row(title, cells)
    }

    /// Formats one line for each benchmarked server.
    pub(crate) fn entrants(&self) -> String {
        let line = |entry: &Entry| format!("{} {}: {}", entry.name, entry.version, entry.settings);
        self.entries.iter().map(line).collect::<Vec<_>>().join("\n")
    }
}

fn with_ratio(cell: String, recipe: Recipe, ratio: Option<f64>) -> String {
    match ratio {
        Some(ratio) if recipe != Recipe::Ours => format!("{cell} (×{})", figure(ratio)),
        _ => cell,
    }
}

/// Formats a ratio, omitting insignificant digits.
fn figure(ratio: f64) -> String {
    if ratio < 10.0 {
        return format!("{ratio:.2}");
    }
    let digits = format!("{ratio:.0}");
    let mut grouped = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index) % 3 == 0 {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped
}

/// Formats a duration given in nanoseconds, omitting insignificant digits.
pub(crate) fn time(nanos: f64) -> String {
    match nanos {
        ..1e3 => format!("{nanos:.0} ns"),
        ..1e5 => format!("{:.1} µs", nanos / 1e3),
        ..1e6 => format!("{:.0} µs", nanos / 1e3),
        _ => format!("{:.1} ms", nanos / 1e6),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(recipe: Recipe, workload: Workload, nanos: &[f64]) -> Series {
        let sample = |&nanos: &f64| Sample {
            nanos,
            ..Sample::default()
        };
        Series {
            recipe,
            workload,
            samples: nanos.iter().map(sample).collect(),
        }
    }

    fn results(series: Vec<Series>) -> Results {
        Results {
            recipes: vec![Recipe::Ours, Recipe::Redis, Recipe::RedisExclusive],
            series,
            ..Results::default()
        }
    }

    #[test]
    fn table_shows_median_round_and_ratio_to_ours() {
        let table = results(vec![
            series(Recipe::Ours, Workload::Hot, &[90.0, 100.0, 7e6]),
            series(Recipe::Redis, Workload::Hot, &[9e9, 150e3, 1.0]),
        ])
        .table();
        let line = table.lines().nth(2).expect("a workload");
        let title = Workload::Hot.title();
        assert_eq!(line, format!("| {title} | 100 ns | 150 µs (×1,500) | – |"));
    }

    #[test]
    fn ratio_is_below_one_when_ours_is_slower() {
        let results = results(vec![
            series(Recipe::Ours, Workload::FirstUse, &[200e3]),
            series(Recipe::Redis, Workload::FirstUse, &[150e3]),
        ]);
        assert!(results.table().contains("150 µs (×0.75)"));
    }

    #[test]
    fn cpu_time_is_reported_per_first_use() {
        let used = |recipe, milliseconds| {
            let mut series = series(recipe, Workload::FirstUse, &[1.0]);
            series.samples[0].operations = 1_000;
            series.samples[0].cpu_time = Some(Duration::from_millis(milliseconds));
            series
        };
        let table = results(vec![used(Recipe::Ours, 100), used(Recipe::Redis, 50)]).table();
        assert!(
            table.ends_with("| 100 µs | 50.0 µs (×0.50) | – |"),
            "{table}"
        );
    }

    #[test]
    fn waits_are_reported_with_maximum_and_starvation_count() {
        let mut waits = series(Recipe::Redis, Workload::Starve, &[]);
        let milliseconds = |ms| Duration::from_millis(ms);
        waits.samples.push(Sample {
            waits: vec![milliseconds(2), milliseconds(1), milliseconds(9)],
            ..Sample::default()
        });
        assert_eq!(waits.cell(), "2.0 ms, at most 9.0 ms");
        waits.samples[0].starved = 1;
        assert_eq!(waits.cell(), "2.0 ms, starved 1 of 3");
    }

    #[test]
    fn memory_is_reported_per_lock_for_server_and_client() {
        let mut results = results(Vec::new());
        let footprint = |server, client| Footprint {
            locks: 100,
            server,
            client,
            kept: 0,
        };
        results.footprints = vec![
            (Recipe::Ours, footprint(20_000, 10_000)),
            (Recipe::Redis, footprint(10_000, 40_000)),
        ];
        let table = results.table();
        assert!(table.contains("| 200 B | 100 B (×0.50) | – |"), "{table}");
        assert!(table.contains("| 100 B | 400 B (×4.00) | – |"), "{table}");
    }

    #[test]
    fn times_and_ratios_omit_insignificant_digits() {
        assert_eq!(time(62.4), "62 ns");
        assert_eq!(time(73_210.0), "73.2 µs");
        assert_eq!(time(412_000.0), "412 µs");
        assert_eq!(time(12_345_678.0), "12.3 ms");
        assert_eq!(figure(1_234_567.8), "1,234,568");
        assert_eq!(figure(12.3), "12");
    }
}
