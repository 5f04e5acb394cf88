//! The results of a suite as a self-contained HTML page.

use std::collections::BTreeSet;

use millrace_driver::stats::Verdict;

use super::figures::{Figure, range};
use super::plot::{self, OVERVIEW};
use super::results::{Results, ShapeResult};
use crate::report::html;
use crate::report::svg::{escape, put};
use crate::run::RunResult;

/// Returns the page.
pub(super) fn render(results: &Results) -> String {
    let mut out = html::open("suite", &results.setup);
    for cluster in &results.clusters {
        put(&mut out, format_args!("<p>{}</p>\n", escape(&cluster.about())));
    }
    for shape in &results.shapes {
        missing(&mut out, shape);
    }
    out.extend(plot::render(results, OVERVIEW));
    let differences = results.shapes.iter().flat_map(|shape| shape.differences.iter().cloned());
    if let differences @ [_, ..] = Vec::from_iter(BTreeSet::from_iter(differences)).as_slice() {
        out.push_str("<p>The differences of each shape stand below its figures.</p>\n");
        html::differences(&mut out, differences);
    }
    if let [a, b] = results.clusters.as_slice() {
        out.push_str("<p>A figure is better or worse if the ranges of the alternating runs do not overlap, ");
        out.push_str("and the medians differ by more than 5 %. Otherwise it is unclear. ");
        out.push_str("With fewer than three runs, there is no verdict.</p>\n");
        for verdict in [Verdict::Worse, Verdict::Better] {
            let figures: Vec<&Figure> = results.figures().filter(|figure| figure.verdict == Some(verdict)).collect();
            let a = escape(&a.label);
            let b = escape(&b.label);
            let word = verdict.word();
            put(&mut out, format_args!("<h2>Where {b} is {word} than {a} ({})</h2>\n", figures.len()));
            table(&mut out, results, figures);
        }
    }
    out.push_str("<h2>By figure</h2>\n<div class=\"plots\">\n");
    out.extend(plot::names().filter(|name| *name != OVERVIEW).filter_map(|name| plot::render(results, name)));
    out.push_str("</div>\n<h2>By shape</h2>\n<p>Record values have 1 KiB.</p>\n");
    for shape in results.shapes.iter().filter(|shape| !shape.runs.is_empty()) {
        details(&mut out, results, shape);
    }
    out.push_str("</html>\n");
    out
}

/// Says why a shape has no figures, or doubtful ones.
fn missing(out: &mut String, shape: &ShapeResult) {
    if let Some(reason) = &shape.skipped {
        put(out, format_args!("<p>{}: {}</p>\n", shape.name, escape(reason)));
    }
    for warning in &shape.warnings {
        put(out, format_args!("<p>Warning for {}, {}.</p>\n", shape.name, escape(warning)));
    }
    for fault in &shape.faults {
        put(out, format_args!("<p class=\"fault\">{} has no result. {}</p>\n", shape.name, escape(fault)));
    }
}

fn table<'a>(out: &mut String, results: &Results, figures: impl IntoIterator<Item = &'a Figure>) {
    let labels: Vec<String> = results.clusters.iter().map(|cluster| escape(&cluster.label)).collect();
    put(out, format_args!("<table><tr><th>shape<th>figure<th>{}", labels.join("<th>")));
    if let [a, b] = labels.as_slice() {
        put(out, format_args!("<th>{b} / {a}"));
    }
    for figure in figures {
        put(out, format_args!("\n<tr><td>{}<td>{}<td>{}", figure.shape, figure.measure.title, range(figure.a)));
        if labels.len() > 1 {
            let class = figure.verdict.map_or("", Verdict::word);
            put(out, format_args!("<td>{}<td class=\"{class}\">{}", range(figure.b), figure.comparison()));
        }
    }
    out.push_str("\n</table>\n");
}

fn details(out: &mut String, results: &Results, shape: &ShapeResult) {
    let commands = escape(&shape.commands.join("\n"));
    put(out, format_args!("<h3>{}</h3>\n<p>{}</p>\n<pre>{commands}</pre>\n", shape.name, shape.about));
    table(out, results, &shape.figures);
    html::differences(out, &shape.differences);
    let threads = shape.runs.iter().filter_map(|run| {
        let (name, _) = run.broker.as_ref()?.busiest_thread.as_ref()?;
        Some(escape(&format!("{name} ({})", run.label)))
    });
    let threads = Vec::from_iter(threads.collect::<BTreeSet<_>>());
    if !threads.is_empty() {
        put(out, format_args!("<p>Busiest threads: {}.</p>\n", threads.join(", ")));
    }
    if let Some((kind, _)) = shape.runs.first().and_then(RunResult::main_latency) {
        out.push_str(&html::latencies(&shape.runs, kind));
    }
}
