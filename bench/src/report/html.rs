//! The report as a self-contained HTML page.

use super::Report;
use super::svg::{Plot, Series, bars, direction, escape, lines, number, put};
use crate::compare::Comparison;
use crate::run::RunResult;

const STYLE: &str = "body{font:15px/1.45 system-ui,sans-serif;margin:2rem auto;max-width:70rem;padding:0 1rem;color:#222}\
table{border-collapse:collapse;margin:1rem 0}td,th{padding:.25rem .7rem;border-bottom:1px solid #ddd;text-align:right}\
td:first-child,th:first-child{text-align:left}code,pre{background:#f4f4f4;padding:.1rem .3rem}pre{overflow-x:auto}\
svg{max-width:100%;height:auto;margin:.5rem 0}svg text{font:12px system-ui,sans-serif}svg .t{font-weight:600}\
svg .g{stroke:#ddd;fill:none}.fault{color:#b00020;font-weight:600}.better{color:#00694b;font-weight:600}\
.worse{color:#b00020;font-weight:600}.plots{display:flex;flex-wrap:wrap;gap:1rem}";

/// Returns the HTML page.
pub(crate) fn render(report: &Report) -> String {
    let name = report.runs.first().map_or("no run", |run| run.name);
    let mut out = open(name, report);
    if let Some(comparison) = &report.comparison {
        compare(&mut out, comparison);
    }
    plots(&mut out, &report.runs);
    runs(&mut out, &report.runs);
    settings(&mut out, report.runs.iter().take(if report.comparison.is_some() { 2 } else { 1 }));
    out.push_str("</html>\n");
    out
}

/// Returns the start of a page: its style, its title `name`, and the commit, machine and command line of `report`.
pub(crate) fn open(name: &str, report: &Report) -> String {
    let mut out = format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\"><title>millrace-bench {name}</title>\n<style>{STYLE}</style>\n<h1>{name}</h1>\n"
    );
    setup(&mut out, report);
    out
}

fn setup(out: &mut String, report: &Report) {
    let machine = &report.machine;
    let commit = report.commit.as_deref().unwrap_or("unknown");
    put(out, format_args!("<p>Commit <code>{}</code>, ", escape(commit)));
    put(out, format_args!("{}, {} cores, ", escape(&machine.cpu), machine.cores));
    put(out, format_args!("{} MiB memory, Linux {}.</p>\n", machine.memory_mib, escape(&machine.kernel)));
    put(out, format_args!("<pre>{}</pre>\n", escape(&report.command)));
}

fn compare(out: &mut String, comparison: &Comparison) {
    let a = escape(&comparison.a);
    let b = escape(&comparison.b);
    put(out, format_args!("<h2>{b} compared with {a}</h2>\n<p>Medians of {} alternating runs, ", comparison.reps));
    out.push_str(
        "lowest to highest in parentheses. The last column is the range of ratios between consecutive runs.</p>\n",
    );
    put(out, format_args!("<table><tr><th>figure<th>better<th>{a}<th>{b}<th>{b} / {a}<th>pairs\n"));
    for figure in &comparison.figures {
        let ratio = &figure.ratio;
        let better = if figure.lower_is_better { "lower" } else { "higher" };
        put(out, format_args!("<tr><td>{}<td>{better}", escape(&figure.name)));
        for spread in [ratio.a, ratio.b] {
            put(out, format_args!("<td>{} ({} to {})", number(spread.median), number(spread.min), number(spread.max)));
        }
        let by = ratio.b_by_a.map_or_else(|| "-".to_owned(), |by| format!("{by:.2}"));
        let pairs = ratio.pairs.map_or_else(|| "-".to_owned(), |(low, high)| format!("{low:.2} to {high:.2}"));
        let verdict = figure.verdict.word();
        put(out, format_args!("<td class=\"{verdict}\">{by}, {verdict}<td>{pairs}\n"));
    }
    out.push_str("</table>\n");
    differences(out, &comparison.differences);
    for warning in &comparison.warnings {
        put(out, format_args!("<p class=\"fault\">Warning for {}.</p>\n", escape(warning)));
    }
    out.push_str("<div class=\"plots\">\n");
    for figure in &comparison.figures {
        let rows = [(&comparison.a, figure.ratio.a), (&comparison.b, figure.ratio.b)];
        let rows = rows.map(|(name, spread)| (name.clone(), spread.median, spread.min, spread.max));
        out.push_str(&bars(&format!("{} ({})", figure.name, direction(figure.lower_is_better)), &rows));
    }
    out.push_str("</div>\n");
}

/// Returns the rate in each second of a run. The last one may be shorter.
fn per_second(run: &RunResult, read: fn(&(u64, u64)) -> f64) -> Vec<(f64, f64)> {
    let point = |(at, counts): (f64, _)| (at, read(counts) / (run.timeline_s - at).min(1.0));
    (0u32..).map(f64::from).zip(&run.timeline).map(point).collect()
}

fn plots(out: &mut String, runs: &[RunResult]) {
    let rate = |read: fn(&(u64, u64)) -> f64| -> Vec<Series> {
        let points = |run: &RunResult| per_second(run, read);
        runs.iter().map(|run| Series { name: run.label.clone(), points: points(run) }).collect()
    };
    let plot = |title| Plot { title, x_label: "second, warm-up included", x_marks: Vec::new(), is_log: false };
    out.push_str("<h2>Over time</h2>\n<div class=\"plots\">\n");
    out.push_str(&lines(&plot("MB per second"), &rate(|second| second.1 as f64 / 1e6)));
    out.push_str(&lines(&plot("records per second"), &rate(|second| second.0 as f64)));
    out.push_str("</div>\n<h2>Latencies</h2>\n<div class=\"plots\">\n");
    let kinds: Vec<&str> = runs.first().map(|run| run.latencies.keys().copied().collect()).unwrap_or_default();
    for kind in kinds {
        out.push_str(&latencies(runs, kind));
    }
    out.push_str("</div>\n");
}

/// Returns a plot of the latency `kind` by percentile, with a line for each run.
pub(crate) fn latencies(runs: &[RunResult], kind: &str) -> String {
    let series: Vec<Series> = runs.iter().filter_map(|run| percentiles(run, kind)).collect();
    let marks = [0.0, 50.0, 90.0, 99.0, 99.9, 99.99, 99.999].map(|percent| (nines(percent), format!("{percent}")));
    let title = format!("{kind}, ms");
    lines(&Plot { title: &title, x_label: "percentile", x_marks: marks.to_vec(), is_log: true }, &series)
}

/// Returns the percentile curve of the latency `kind`, or `None` if the run did not measure it. The 100th percentile is
/// left out, because it lies at infinity on the x axis. The table of runs shows it as the maximum.
fn percentiles(run: &RunResult, kind: &str) -> Option<Series> {
    let latency = run.latencies.get(kind)?;
    let points = latency.curve.iter().filter(|(percent, _)| latency.supports(*percent));
    let points = points.map(|(percent, micros)| (nines(*percent), *micros as f64 / 1e3)).collect();
    Some(Series { name: run.label.clone(), points })
}

/// Returns the position of a percentile on an axis that counts nines: 90 at 1, 99 at 2, 99.9 at 3.
fn nines(percent: f64) -> f64 {
    -(1.0 - percent / 100.0).log10()
}

fn runs(out: &mut String, runs: &[RunResult]) {
    out.push_str("<h2>Runs</h2>\n<table><tr><th>cluster<th>MB/s<th>records/s<th>broker CPU s/GB<th>us/record");
    out.push_str(
        "<th>MiB anonymous<th>MiB resident<th>client CPU s<th>stolen s<th>latency<th>p50<th>p99<th>p99.9<th>max ms\n",
    );
    let maybe = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| format!("{value:.2}"));
    for run in runs {
        put(out, format_args!("<tr><td>{}<td>{:.1}<td>{:.0}", escape(&run.label), run.mb_per_s, run.records_per_s));
        put(out, format_args!("<td>{}<td>{}", maybe(run.broker_cpu_s_per_gb), maybe(run.broker_cpu_us_per_record)));
        let memory = run.broker.as_ref();
        put(out, format_args!("<td>{}", maybe(memory.map(|used| used.anonymous_mib))));
        put(out, format_args!("<td>{}", maybe(memory.map(|used| used.resident_mib))));
        put(out, format_args!("<td>{:.2}<td>{}", run.client_cpu_s, maybe(run.stolen_s)));
        for (index, (kind, latency)) in run.latencies.iter().enumerate() {
            let before = if index == 0 { String::new() } else { format!("<tr>{}", "<td>".repeat(9)) };
            let [p50, _, p99, p999] = latency.percentiles_ms();
            let max = latency.max_us as f64 / 1e3;
            put(out, format_args!("{before}<td>{kind}<td>{p50}<td>{p99}<td>{p999}<td>{max:.3}"));
        }
        out.push('\n');
        for (name, figure) in &run.figures {
            put(out, format_args!("<tr><td colspan=\"14\">{}: {}\n", escape(name), number(figure.value)));
        }
        for warning in &run.warnings {
            put(out, format_args!("<tr><td class=\"fault\" colspan=\"14\">Warning: {}\n", escape(warning)));
        }
        for (name, count) in &run.errors {
            put(out, format_args!("<tr><td class=\"fault\" colspan=\"14\">{}: {count}\n", escape(name)));
        }
    }
    out.push_str("</table>\n");
}

/// Appends the options of the load, and the settings that the cluster of each of `runs` has told.
pub(crate) fn settings<'a>(out: &mut String, runs: impl Iterator<Item = &'a RunResult>) {
    for (index, run) in runs.enumerate() {
        if index == 0 {
            let text = serde_json::to_string_pretty(&run.workload).unwrap_or_default();
            put(out, format_args!("<h2>Settings</h2>\n<pre>{}</pre>\n", escape(&text)));
        }
        let lines: Vec<String> = run.settings.iter().map(|(name, value)| format!("{name} = {value}")).collect();
        put(
            out,
            format_args!("<h3>In effect on {}</h3>\n<pre>{}</pre>\n", escape(&run.label), escape(&lines.join("\n"))),
        );
    }
}

/// Appends the ways in which the settings of two clusters differ.
pub(crate) fn differences(out: &mut String, differences: &[String]) {
    for difference in differences {
        put(out, format_args!("<p><b>The clusters differ</b>: {}.</p>\n", escape(difference)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nines_are_evenly_spaced() {
        for (percent, expected) in [(0.0, 0.0), (90.0, 1.0), (99.0, 2.0), (99.9, 3.0)] {
            assert!((nines(percent) - expected).abs() < 1e-9, "{percent}");
        }
    }

    #[test]
    fn the_last_part_of_a_second_is_plotted_as_a_rate() {
        let run = RunResult { timeline: vec![(10, 0), (5, 0)], timeline_s: 1.5, ..crate::report::tests::sample(1.0) };
        assert_eq!(per_second(&run, |second| second.0 as f64), [(0.0, 10.0), (1.0, 10.0)]);
    }
}
