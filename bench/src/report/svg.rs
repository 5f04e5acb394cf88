//! Line and bar plots as SVG, to embed in an HTML page.

use std::fmt::Write;

const WIDTH: f64 = 640.0;
const HEIGHT: f64 = 300.0;
const LEFT: f64 = 64.0;
const RIGHT: f64 = 16.0;
const TOP: f64 = 34.0;
const BOTTOM: f64 = 42.0;
/// A line with more points gets no dots.
const DOTS_MAX: usize = 32;
/// Colours that are distinguishable with any kind of colour vision (Okabe and Ito).
pub(crate) const COLOURS: &[&str] = &["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#000000"];

/// A named line.
#[derive(Debug, Clone)]
pub(crate) struct Series {
    /// The line's name in the legend. Lines with the same name have the same colour.
    pub(crate) name: String,
    /// The line's points, in the order of x.
    pub(crate) points: Vec<(f64, f64)>,
}

/// Title and axes of a plot.
#[derive(Debug, Clone)]
pub(crate) struct Plot<'a> {
    /// The title above the plot.
    pub(crate) title: &'a str,
    /// The label of the x axis.
    pub(crate) x_label: &'a str,
    /// Tick marks on the x axis, each with position and label. If empty, ticks are placed at round numbers.
    pub(crate) x_marks: Vec<(f64, String)>,
    /// Whether the y axis is logarithmic.
    pub(crate) is_log: bool,
}

/// Returns a line plot.
pub(crate) fn lines(plot: &Plot<'_>, series: &[Series]) -> String {
    let points = || series.iter().flat_map(|series| &series.points);
    let (first, last) = bounds(points().map(|point| point.0));
    let x = Scale::linear(first, last, LEFT, WIDTH - RIGHT);
    let (low, high) = bounds(points().map(|point| point.1));
    let bottom = HEIGHT - BOTTOM;
    let y = if plot.is_log { Scale::log(low, high, bottom, TOP) } else { Scale::linear(0.0, high, bottom, TOP) };
    let mut out = open(plot.title);
    let x_marks = if plot.x_marks.is_empty() { x.marks() } else { plot.x_marks.clone() };
    for (value, text) in x_marks.into_iter().filter(|(value, _)| x.has(*value)) {
        let at = x.place(value);
        put(
            &mut out,
            format_args!(r#"<text x="{at:.1}" y="{:.1}" text-anchor="middle">{}</text>"#, bottom + 16.0, escape(&text)),
        );
    }
    let middle = (LEFT + WIDTH - RIGHT) / 2.0;
    put(
        &mut out,
        format_args!(
            r#"<text x="{middle:.1}" y="{:.1}" text-anchor="middle">{}</text>"#,
            HEIGHT - 6.0,
            escape(plot.x_label)
        ),
    );
    grid(&mut out, &y);
    let names = names(series);
    for line in series {
        let path: Vec<String> =
            line.points.iter().map(|point| format!("{:.1},{:.1}", x.place(point.0), y.place(point.1))).collect();
        let colour = colour(&names, &line.name);
        put(
            &mut out,
            format_args!(r#"<polyline fill="none" stroke="{colour}" stroke-width="1.8" points="{}"/>"#, path.join(" ")),
        );
        // Dots show where a line was measured, and make a single point visible.
        if line.points.len() <= DOTS_MAX {
            for (at, value) in &line.points {
                let cx = x.place(*at);
                let cy = y.place(*value);
                put(&mut out, format_args!(r#"<circle cx="{cx:.1}" cy="{cy:.1}" r="2.5" fill="{colour}"/>"#));
            }
        }
    }
    legend(&mut out, &names);
    out.push_str("</svg>");
    out
}

/// Returns a plot of horizontal bars. Each row has name, median, minimum and maximum; a line below the bar shows the
/// range.
pub(crate) fn bars(title: &str, rows: &[(String, f64, f64, f64)]) -> String {
    let high = rows.iter().map(|row| row.3).fold(0.0, f64::max);
    let x = Scale::linear(0.0, high, LEFT + 40.0, WIDTH - RIGHT - 70.0);
    let height = TOP + 30.0 * rows.len() as f64;
    let mut out = open_sized(title, height + 8.0);
    let names: Vec<String> = rows.iter().map(|row| row.0.clone()).collect();
    for (index, (name, median, low, high)) in rows.iter().enumerate() {
        let top = TOP + 30.0 * index as f64;
        let middle = top + 10.0;
        let width = x.place(*median) - x.place(0.0);
        let colour = colour(&names, name);
        put(
            &mut out,
            format_args!(
                r#"<text x="{:.1}" y="{:.1}" text-anchor="end">{}</text>"#,
                x.place(0.0) - 6.0,
                middle + 4.0,
                escape(name)
            ),
        );
        put(
            &mut out,
            format_args!(
                r#"<rect x="{:.1}" y="{top:.1}" width="{width:.1}" height="20" fill="{colour}"/>"#,
                x.place(0.0)
            ),
        );
        put(
            &mut out,
            format_args!(
                r##"<path d="M{:.1} {:.1}H{:.1}" stroke="#222" stroke-width="2"/>"##,
                x.place(*low),
                top + 21.0,
                x.place(*high)
            ),
        );
        put(
            &mut out,
            format_args!(
                r#"<text x="{:.1}" y="{:.1}">{}</text>"#,
                x.place(*median) + 6.0,
                middle + 4.0,
                number(*median)
            ),
        );
    }
    out.push_str("</svg>");
    out
}

/// Maps values to positions on an axis.
#[derive(Debug, Clone, Copy)]
struct Scale {
    low: f64,
    high: f64,
    from: f64,
    to: f64,
    is_log: bool,
}

impl Scale {
    fn linear(low: f64, high: f64, from: f64, to: f64) -> Self {
        let high = if high > low { high } else { low + 1.0 };
        Self { low, high, from, to, is_log: false }
    }

    /// Creates a logarithmic scale that maps `low..high` to the positions `from..to`. It rounds `low` down and `high`
    /// up to a power of ten.
    fn log(low: f64, high: f64, from: f64, to: f64) -> Self {
        let low = low.max(1e-3).log10().floor();
        let high = high.max(1e-3).log10().ceil().max(low + 1.0);
        Self { low, high, from, to, is_log: true }
    }

    /// Whether a linear axis reaches `value`. A mark beyond it would stand at the edge.
    fn has(&self, value: f64) -> bool {
        (self.low - 1e-9..=self.high + 1e-9).contains(&value)
    }

    fn place(&self, value: f64) -> f64 {
        let value = if self.is_log { value.max(1e-3).log10() } else { value };
        let share = ((value - self.low) / (self.high - self.low)).clamp(0.0, 1.0);
        self.from + share * (self.to - self.from)
    }

    /// Returns the tick marks of the axis: round values within its bounds, with their labels.
    fn marks(&self) -> Vec<(f64, String)> {
        if self.is_log {
            let factors: &[f64] = if self.high - self.low <= 3.0 { &[1.0, 2.0, 5.0] } else { &[1.0] };
            let powers = (self.low as i32)..(self.high as i32);
            let values = powers.flat_map(|power| factors.iter().map(move |factor| factor * 10f64.powi(power)));
            return values.chain([10f64.powi(self.high as i32)]).map(|value| (value, number(value))).collect();
        }
        let step = step(self.high - self.low);
        let first = (self.low / step).ceil() as i64;
        let last = (self.high / step + 1e-9).floor() as i64;
        (first..=last).map(|count| count as f64 * step).map(|value| (value, number(value))).collect()
    }
}

/// Returns a tick spacing that divides `range` into about five parts. The spacing is 1, 2 or 5 times a power of ten.
fn step(range: f64) -> f64 {
    let rough = range / 5.0;
    let power = 10f64.powf(rough.log10().floor());
    let factor = [1.0, 2.0, 5.0].into_iter().find(|factor| factor * power >= rough * 0.999).unwrap_or(10.0);
    factor * power
}

fn bounds(values: impl Iterator<Item = f64>) -> (f64, f64) {
    let (low, high) =
        values.fold((f64::INFINITY, f64::NEG_INFINITY), |(low, high), value| (low.min(value), high.max(value)));
    if low <= high { (low, high) } else { (0.0, 1.0) }
}

/// Says which values of a figure are better.
pub(crate) const fn direction(lower_is_better: bool) -> &'static str {
    if lower_is_better { "lower is better" } else { "higher is better" }
}

/// Formats a number with about three digits.
pub(crate) fn number(value: f64) -> String {
    match value.abs() {
        size if size >= 1e6 => format!("{:.3}M", value / 1e6).replace(".000M", "M"),
        size if size >= 1e4 => format!("{:.1}k", value / 1e3).replace(".0k", "k"),
        size if size >= 100.0 || value == value.trunc() => format!("{value:.0}"),
        size if size >= 1.0 => format!("{value:.1}"),
        _ => format!("{value:.3}"),
    }
}

fn names(series: &[Series]) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    for line in series {
        if !names.contains(&line.name) {
            names.push(line.name.clone());
        }
    }
    names
}

fn colour(names: &[String], name: &str) -> &'static str {
    let at = names.iter().position(|other| other == name).unwrap_or(0) % COLOURS.len();
    COLOURS.get(at).copied().unwrap_or("#000000")
}

fn open(title: &str) -> String {
    open_sized(title, HEIGHT)
}

fn open_sized(title: &str, height: f64) -> String {
    let title = escape(title);
    let box_ = format!(r#"viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" height="{height}""#);
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" {box_} role="img"><title>{title}</title><text x="{LEFT}" y="16" class="t">{title}</text>"#
    )
}

fn grid(out: &mut String, y: &Scale) {
    for (value, text) in y.marks() {
        let at = y.place(value);
        put(out, format_args!(r#"<path class="g" d="M{LEFT} {at:.1}H{:.1}"/>"#, WIDTH - RIGHT));
        put(out, format_args!(r#"<text x="{:.1}" y="{:.1}" text-anchor="end">{text}</text>"#, LEFT - 6.0, at + 4.0));
    }
}

fn legend(out: &mut String, names: &[String]) {
    let mut right = WIDTH - RIGHT;
    for name in names.iter().rev() {
        let colour = colour(names, name);
        put(
            out,
            format_args!(r#"<text x="{right:.1}" y="16" text-anchor="end" fill="{colour}">{}</text>"#, escape(name)),
        );
        right -= 8.0 * name.chars().count() as f64 + 16.0;
    }
}

/// Appends formatted text.
pub(crate) fn put(out: &mut String, text: std::fmt::Arguments<'_>) {
    // Writing to a `String` cannot fail.
    let _ = out.write_fmt(text);
}

/// Escapes text for SVG and HTML.
pub(crate) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;").replace('\'', "&#39;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_round() {
        for (range, expected) in [(10.0, 2.0), (12.0, 5.0), (100.0, 20.0), (0.4, 0.1), (3.0, 1.0), (4.9, 1.0)] {
            assert!((step(range) - expected).abs() < 1e-9, "{range}: {}", step(range));
        }
    }

    #[test]
    fn values_are_mapped_between_the_edges() {
        let scale = Scale::linear(0.0, 10.0, 100.0, 0.0);
        assert_eq!((scale.place(0.0), scale.place(5.0), scale.place(10.0), scale.place(99.0)), (100.0, 50.0, 0.0, 0.0));
        let scale = Scale::log(0.2, 50.0, 0.0, 300.0);
        assert_eq!((scale.place(0.1), scale.place(1.0), scale.place(100.0)), (0.0, 100.0, 300.0));
        let marks = |scale: Scale| scale.marks().into_iter().map(|mark| mark.1).collect::<Vec<_>>();
        assert_eq!(marks(Scale::log(2.0, 9.0, 0.0, 300.0)), ["1", "2", "5", "10"]);
        assert_eq!(marks(Scale::log(0.2, 500.0, 0.0, 300.0)), ["0.100", "1", "10", "100", "1000"]);
    }

    #[test]
    fn a_plot_has_one_line_per_series_inside_its_box() {
        let series = ["A", "B", "A"].map(|name| Series { name: name.to_owned(), points: vec![(0.0, 1.0), (9.0, 7.0)] });
        let plot = Plot { title: "T & t", x_label: "s", x_marks: Vec::new(), is_log: false };
        let svg = lines(&plot, &series);
        assert_eq!(svg.matches("<polyline").count(), 3);
        assert!(svg.contains("64.0,226.0 624.0,34.0") && svg.contains("T &amp; t") && svg.ends_with("</svg>"));
        assert_eq!(svg.matches(COLOURS[0]).count(), 7, "two lines, their dots and the legend");
    }

    #[test]
    fn a_number_stands_at_its_place() {
        let svg = bars("t", &[("A".to_owned(), 10.0, 5.0, 1_000.0)]);
        assert!(svg.contains(r#"<text x="114.5" y="48.0">10</text>"#), "{svg}");
        let x_marks = [1.0, 2.0, 3.0].map(|x| (x, format!("mark {x}"))).into();
        let series = Series { name: "A".to_owned(), points: vec![(0.0, 1.0), (2.0, 1.0)] };
        let svg = lines(&Plot { title: "t", x_label: "", x_marks, is_log: false }, &[series]);
        assert!(svg.contains("mark 2") && !svg.contains("mark 3"), "{svg}");
    }

    #[test]
    fn a_plot_without_data_is_valid() {
        let plot = Plot { title: "t", x_label: "", x_marks: Vec::new(), is_log: true };
        assert!(!lines(&plot, &[]).contains("NaN"));
        assert!(!lines(&plot, &[Series { name: "A".to_owned(), points: vec![(0.0, 0.0)] }]).contains("NaN"));
        assert!(!bars("t", &[("A".to_owned(), 0.0, 0.0, 0.0)]).contains("NaN"));
    }

    #[test]
    fn numbers_are_short() {
        let texts = [1_500_000.0, 2_000_000.0, 12_345.0, 123.4, 3.0, 1.25, 0.5].map(number);
        assert_eq!(texts, ["1.500M", "2M", "12.3k", "123", "3", "1.2", "0.500"]);
    }
}
