//! The result of a search as text, and as a page with a plot of latency against rate.

use std::collections::BTreeSet;

use super::{Found, Step, is_faulty};
use crate::report::html;
use crate::report::svg::{Plot, Series, escape, lines, put};
use crate::settings;

/// Returns the head of the table of runs.
pub(super) fn head() -> String {
    format!("{:>10} {:>8} {:>9} {:>9}  result", "records/s", "MB/s", "p50, ms", "p99, ms")
}

/// Returns the line of one run.
pub(super) fn line(step: &Step) -> String {
    let [p50, p99] = [step.p50_ms, step.p99_ms].map(|ms| ms.map_or_else(|| "-".to_owned(), |ms| format!("{ms:.2}")));
    let result = step.failure.as_deref().unwrap_or("passes");
    format!("{:>10.0} {:>8.1} {p50:>9} {p99:>9}  {result}", step.rate, step.mb_per_s)
}

/// Returns the answer, the settings, and the warnings of the runs that have decided it.
pub(super) fn conclusion(found: &Found) -> String {
    let runs = &found.report.runs;
    let limit = format!("a p99 of {} ms ({})", found.p99_limit_ms, found.latency);
    let mut out = match found.steps.iter().rfind(|step| Some(step.rate) == found.rate) {
        Some(Step { rate, mb_per_s, .. }) => {
            let bound = found.lower_bound.map(|why| format!(" The cluster may take more, since {why}."));
            let bound = bound.unwrap_or_default();
            format!("The highest rate within {limit} is {rate:.0} records/s, or {mb_per_s:.1} MB/s.{bound}\n")
        }
        None if !found.has_ended => "The search is still running, or was interrupted.\n".to_owned(),
        None if runs.iter().any(is_faulty) => "The last run had a fault, so there is no result.\n".to_owned(),
        None if found.steps.iter().any(Step::is_unmeasured) => {
            "The last run had too few samples for a p99, so there is no result.\n".to_owned()
        }
        None => format!("No rate stays within {limit}.\n"),
    };
    if let Some(run) = runs.last() {
        put(&mut out, format_args!("  settings: {}\n", settings::summary(&run.settings)));
    }
    let deciding = found.steps.iter().zip(runs).filter(|(step, _)| found.rate.is_none_or(|rate| step.rate >= rate));
    let warnings = deciding.flat_map(|(step, run)| run.warnings.iter().map(|text| (step.rate as u64, text)));
    for (rate, text) in BTreeSet::from_iter(warnings) {
        put(&mut out, format_args!("  WARNING at {rate} records/s: {text}\n"));
    }
    out
}

/// Returns the HTML page.
pub(super) fn page(found: &Found) -> String {
    let mut out = html::open("capacity", &found.report);
    put(&mut out, format_args!("<p>{}</p>\n", escape(&conclusion(found)).replace('\n', "<br>")));
    out.push_str(&plot(found));
    let table: Vec<String> = std::iter::once(head()).chain(found.steps.iter().map(line)).collect();
    put(&mut out, format_args!("\n<h2>Runs, in their order</h2>\n<pre>{}</pre>\n", escape(&table.join("\n"))));
    html::settings(&mut out, found.report.runs.last().into_iter());
    out.push_str("</html>\n");
    out
}

fn plot(found: &Found) -> String {
    let mut steps: Vec<&Step> = found.steps.iter().collect();
    steps.sort_by(|a, b| a.rate.total_cmp(&b.rate));
    let series = |name: &str, read: fn(&Step) -> Option<f64>| Series {
        name: name.to_owned(),
        points: steps.iter().filter_map(|step| Some((step.rate, read(step)?))).collect(),
    };
    let highest = steps.last().map_or(0.0, |step| step.rate);
    let limit_ms = found.p99_limit_ms;
    let limit = Series { name: format!("limit: {limit_ms} ms"), points: [0.0, highest].map(|x| (x, limit_ms)).into() };
    let lowest = steps.iter().filter_map(|step| step.p50_ms).fold(limit_ms, f64::min);
    let result =
        |rate: f64| Series { name: format!("result: {rate:.0}/s"), points: vec![(rate, lowest), (rate, limit_ms)] };
    let mut all = vec![series("p50", |step| step.p50_ms), series("p99", |step| step.p99_ms), limit];
    all.extend(found.rate.map(result));
    let title = format!("{} latency, ms", found.latency);
    let plot = Plot { title: &title, x_label: "requested records per second", x_marks: Vec::new(), is_log: true };
    lines(&plot, &all)
}
