//! Bar plots over all shapes. They carry their own style and background, so that they also work as files.

use millrace_driver::stats::Verdict;

use super::figures::{Figure, MEASURES};
use super::results::Results;
use crate::report::svg::{COLOURS, direction, escape, put};
use crate::workload::Workload;

/// The plot with the main figure of each shape.
pub(super) const OVERVIEW: &str = "overview";
const WIDTH: f64 = 760.0;
/// Where the bars start, and the length of the longest.
const LEFT: f64 = 250.0;
const BAR: f64 = 320.0;
const TOP: f64 = 66.0;
const ROW: f64 = 38.0;

/// The names of all plots.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    std::iter::once(OVERVIEW).chain(MEASURES.iter().map(|measure| measure.name))
}

/// Returns the plot `name`, or `None` if no shape has its figure.
pub(super) fn render(results: &Results, name: &str) -> Option<String> {
    let rows = rows(results, name);
    let is_overview = name == OVERVIEW;
    let first = rows.first()?;
    let title = &if is_overview { "The main figure of each shape".to_owned() } else { caption(first) };
    let height = TOP + ROW * rows.len() as f64;
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" width=\"{WIDTH}\" role=\"img\" \
         font-family=\"system-ui,sans-serif\" font-size=\"12\"><title>{}</title>\
         <rect width=\"{WIDTH}\" height=\"{height}\" fill=\"#fff\"/>",
        escape(title)
    );
    text(&mut out, 8.0, 18.0, r#"class="t" font-weight="600""#, title);
    // A comparison needs each pair at full length. One cluster alone needs a common scale, which needs a common unit.
    let has_own_scales = results.clusters.len() > 1;
    let scales = if has_own_scales { "Each row has its own scale." } else { "Rows with one unit share a scale." };
    let note = format!("Bars are medians, lines show the lowest and highest run (runs: {}). {scales}", results.reps);
    text(&mut out, 8.0, 35.0, r##"fill="#555""##, &note);
    let mut left = LEFT;
    for (cluster, colour) in results.clusters.iter().zip(COLOURS) {
        text(&mut out, left, 55.0, &format!(r#"fill="{colour}""#), &format!("■ {}", cluster.label));
        left += 8.0 * cluster.label.chars().count() as f64 + 28.0;
    }
    for (figure, index) in rows.iter().zip(0u32..) {
        let shares_scale = |other: &&&Figure| {
            other.measure.name == figure.measure.name && (!has_own_scales || other.shape == figure.shape)
        };
        let spreads = rows.iter().filter(shares_scale).flat_map(|other| [other.a, other.b]).flatten();
        let high = spreads.map(|spread| spread.max).fold(f64::MIN_POSITIVE, f64::max);
        row(&mut out, figure, TOP + ROW * f64::from(index), high, is_overview);
    }
    out.push_str("</svg>\n");
    Some(out)
}

fn rows<'a>(results: &'a Results, name: &str) -> Vec<&'a Figure> {
    let rows = results.shapes.iter().filter_map(|shape| {
        let is_paced = matches!(shape.runs.first()?.workload, Workload::EndToEnd(_));
        let main = if is_paced { "p50" } else { "throughput" };
        let name = if name == OVERVIEW { main } else { name };
        shape.figures.iter().find(|figure| figure.measure.name == name)
    });
    rows.collect()
}

fn caption(figure: &Figure) -> String {
    let title = figure.measure.title;
    figure
        .measure
        .lower_is_better
        .map_or_else(|| title.to_owned(), |is_lower| format!("{title} ({})", direction(is_lower)))
}

/// Draws the bars of one figure. A bar of the value `high` has the full length. The range runs below the number.
fn row(out: &mut String, figure: &Figure, top: f64, high: f64, has_unit: bool) {
    text(out, LEFT - 8.0, top + 11.0, r#"text-anchor="end""#, figure.shape);
    if has_unit {
        text(out, LEFT - 8.0, top + 25.0, r##"text-anchor="end" fill="#555""##, &caption(figure));
    }
    for ((spread, colour), y) in [figure.a, figure.b].into_iter().zip(COLOURS).zip([top, top + 14.0]) {
        let Some(spread) = spread else { continue };
        let [median, min, max] = [spread.median, spread.min, spread.max].map(|value| value / high * BAR);
        put(out, format_args!(r#"<rect x="{LEFT}" y="{y}" width="{median:.1}" height="13" fill="{colour}"/>"#));
        put(out, format_args!(r##"<path d="M{:.1} {}H{:.1}" stroke="#222"/>"##, LEFT + min, y + 12.5, LEFT + max));
        text(out, LEFT + median + 5.0, y + 10.0, "", &spread.median.to_string());
    }
    let colour = match figure.verdict {
        Some(Verdict::Better) => "#00694b",
        Some(Verdict::Worse) => "#b00020",
        Some(Verdict::Unclear) | None => "#555",
    };
    text(out, WIDTH - 8.0, top + 25.0, &format!(r#"text-anchor="end" fill="{colour}""#), &figure.comparison());
}

fn text(out: &mut String, x: f64, y: f64, attributes: &str, text: &str) {
    put(out, format_args!(r#"<text x="{x:.1}" y="{y:.1}" {attributes}>{}</text>"#, escape(text)));
}
