//! The summary on standard output.

use std::fmt::Write;

use super::Report;
use crate::compare::{Comparison, Figure};
use crate::run::RunResult;

/// Returns the summary, with a few lines for each run.
pub(crate) fn render(report: &Report) -> String {
    let mut out = String::new();
    for run in &report.runs {
        describe(&mut out, run);
    }
    if let Some(comparison) = &report.comparison {
        compare(&mut out, comparison);
    }
    let machine = &report.machine;
    let commit = report.commit.as_deref().unwrap_or("unknown");
    line(&mut out, format_args!("commit {commit}; {}, {} cores, {}", machine.cpu, machine.cores, machine.kernel));
    out
}

fn describe(out: &mut String, run: &RunResult) {
    let rate = format!("{:.1} MB/s, {:.0} records/s", run.mb_per_s, run.records_per_s);
    line(out, format_args!("{} {}: {rate} over {:.1} s", run.label, run.name, run.seconds));
    line(out, format_args!("  settings: {}", crate::settings::summary(&run.settings)));
    for (name, figure) in &run.figures {
        line(out, format_args!("  {name}: {}", (figure.value * 100.0).round() / 100.0));
    }
    for (what, latency) in &run.latencies {
        let [p50, p90, p99, p999] = latency.percentiles_ms();
        let max = latency.max_us as f64 / 1e3;
        let count = latency.count;
        line(
            out,
            format_args!("  {what}: p50 {p50} p90 {p90} p99 {p99} p99.9 {p999} max {max:.3} ms, {count} samples"),
        );
    }
    if let Some(used) = &run.broker {
        let [per_gb, per_record] = [run.broker_cpu_s_per_gb, run.broker_cpu_us_per_record]
            .map(|cost| cost.map_or_else(|| "-".to_owned(), |cost| format!("{cost:.2}")));
        let cpu = format!("{:.2} CPU s, {per_gb} s/GB, {per_record} us/record", used.cpu_s);
        let memory =
            format!("{:.0} MiB without mapped files, {:.0} MiB resident", used.anonymous_mib, used.resident_mib);
        line(out, format_args!("  broker: {cpu}; {memory}"));
    }
    let stolen = run.stolen_s.unwrap_or(0.0);
    let others = run.others_cpu_share.map(|share| format!("; other programs: {:.0} % of the CPU", share * 100.0));
    let others = others.unwrap_or_default();
    line(out, format_args!("  client: {:.2} CPU s; stolen by the hypervisor: {stolen:.2} s{others}", run.client_cpu_s));
    for warning in &run.warnings {
        line(out, format_args!("  WARNING {warning}"));
    }
    for (name, count) in &run.errors {
        line(out, format_args!("  FAULT {name}: {count}"));
    }
}

fn compare(out: &mut String, comparison: &Comparison) {
    let Comparison { a, b, reps, figures, differences, warnings } = comparison;
    line(out, format_args!("{b} compared with {a}, medians of {reps} alternating runs (lowest to highest):"));
    line(out, format_args!("  {:40} {a:>36}  {b:>36}  {b}/{a}", "figure"));
    for Figure { name, ratio, verdict, .. } in figures {
        let by = ratio.b_by_a.map_or_else(|| "-".to_owned(), |by| format!("{by:.2}"));
        let [of_a, of_b] = [ratio.a, ratio.b].map(|it| format!("{:.2} ({:.2} to {:.2})", it.median, it.min, it.max));
        line(out, format_args!("  {name:40} {of_a:>36}  {of_b:>36}  {by}, {}", verdict.word()));
    }
    if differences.is_empty() {
        line(
            out,
            format_args!("  Both clusters had the same settings of the topic, of the first broker and of quotas."),
        );
    }
    for difference in differences {
        line(out, format_args!("  DIFFERS {difference}"));
    }
    for warning in warnings {
        line(out, format_args!("  WARNING {warning}"));
    }
}

fn line(out: &mut String, text: std::fmt::Arguments<'_>) {
    // Writing to a `String` cannot fail.
    let _ = writeln!(out, "{text}");
}
