//! Runs the usual shapes of traffic against one cluster, or two in alternating order, and writes one report.

mod figures;
mod options;
mod page;
mod plot;
mod results;
mod shapes;

use std::path::Path;

use millrace_driver::error::BenchError;
use millrace_driver::process::Meter;

use crate::compare::{alternate, warn_of_faults};
use crate::disk::DiskMeter;
use crate::report::{self, Report};
use crate::run::{self, Target};

pub(crate) use options::Suite;
use results::{Measured, Results, ShapeResult};
use shapes::{SHAPES, Shape};

/// Runs the suite. A shape with faults does not stop the others, and causes an error after the reports are written.
pub(crate) fn run(suite: &Suite) -> Result<(), BenchError> {
    let to_stdout = suite.output.json.as_deref() == Some(Path::new("-"));
    let show = |text: &str| if to_stdout { eprint!("{text}") } else { print!("{text}") };
    let results = measure(suite, &show)?;
    match &suite.output.json {
        Some(_) if to_stdout => print!("{}", results.json()),
        Some(path) => report::write(path, &results.json())?,
        None => {}
    }
    if let Some(path) = &suite.output.html {
        report::write(path, &page::render(&results))?;
    }
    for (name, path) in &suite.svg {
        let empty = || BenchError::Options(format!("no shape has a figure for the plot {name}"));
        report::write(path, &plot::render(&results, name).ok_or_else(empty)?)?;
    }
    match results.shapes.iter().filter(|shape| !shape.faults.is_empty()).count() {
        0 if results.shapes.iter().all(|shape| shape.skipped.is_some()) => {
            Err(BenchError::Options("every shape was skipped: add brokers, or choose others with --shape".to_owned()))
        }
        0 => Ok(()),
        faulty => Err(BenchError::Faults(faulty)),
    }
}

/// Runs the selected shapes, and passes the text of each to `show` as soon as it has ended.
fn measure(suite: &Suite, show: &dyn Fn(&str)) -> Result<Results, BenchError> {
    let setup = Report::new(Vec::new(), None, suite.output.commit.clone());
    let mut targets = suite.rounds.targets(&suite.a, suite.b.as_deref());
    let clusters = targets.iter_mut().map(inspect).collect::<Result<Vec<_>, _>>()?;
    for cluster in &clusters {
        show(&format!("{}\n", cluster.about()));
    }
    let mut shapes = Vec::new();
    for shape in SHAPES.iter().filter(|shape| suite.shape.is_empty() || suite.shape.iter().any(|it| it == shape.name)) {
        let result = run_shape(suite, shape, &targets, &clusters)?;
        show(&result.text());
        shapes.push(result);
    }
    Ok(Results { setup, reps: suite.rounds.reps, clusters, shapes })
}

/// Fails before the first run if a cluster or its disks cannot be reached.
fn inspect(target: &mut Target) -> Result<Measured, BenchError> {
    target.select()?;
    DiskMeter::start(&target.data_dirs)?;
    target.pids = target.processes()?;
    Ok(Measured {
        label: target.label.clone(),
        brokers: target.addresses()?.len(),
        processes: Meter::start(&target.pids).stop().map_or(0, |used| used.pids.len()),
        has_disks: !target.data_dirs.is_empty(),
    })
}

fn run_shape(
    suite: &Suite,
    shape: &Shape,
    targets: &[Target],
    clusters: &[Measured],
) -> Result<ShapeResult, BenchError> {
    let mut result = ShapeResult { name: shape.name, about: shape.about(), ..ShapeResult::default() };
    if let Some(Measured { label, brokers, .. }) = clusters.iter().find(|cluster| cluster.brokers < shape.replicas()) {
        result.skipped = Some(format!("Skipped: it needs {} brokers, and {label} has {brokers}.", shape.replicas()));
        return Ok(result);
    }
    let duration = suite.duration.max(shape.least);
    let times = format!("--duration {} --warm-up {}", duration.as_secs_f64(), suite.warm_up.as_secs_f64());
    let mut loads = Vec::new();
    for (target, cluster) in targets.iter().zip(clusters) {
        let line = format!("{} {times}", shape.line(cluster.brokers));
        loads.push((target, shapes::workload(&line)?));
        result.commands.push(line);
    }
    result.commands.dedup();
    let runs = alternate(&loads, &suite.rounds, warn_of_faults, |(target, workload)| {
        let run = run::run(target, workload, suite.output.quiet);
        run.inspect_err(|error| result.faults.push(format!("{}: {error}", target.label)))
    });
    result.record(runs.unwrap_or_default(), targets.len());
    Ok(result)
}

#[cfg(test)]
mod tests;
