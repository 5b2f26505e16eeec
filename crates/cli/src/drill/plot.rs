//! The timeline of a drill as SVG: writes per second above, latency below, and a numbered line for each event.

use super::outcome::{SecondStats, TimelineEvent};

/// The left edge and the width of both panels, and the height of each.
const LEFT: f64 = 60.0;
const WIDTH: f64 = 800.0;
const HEIGHT: f64 = 120.0;
/// The lower edges of the panels.
const WRITES_BOTTOM: f64 = 170.0;
const LATENCY_BOTTOM: f64 = 320.0;
/// The latency axis is logarithmic, from 1 ms to 10 to the power of this.
const DECADES: u32 = 4;
const LINE_HEIGHT: usize = 16;
const FONT: &str = r#"font-family="sans-serif" font-size="12""#;

pub fn render_svg(title: &str, seconds: &[SecondStats], events: &[TimelineEvent]) -> String {
    let step = WIDTH / seconds.len().max(1) as f64;
    let count_max = seconds.iter().map(|second| second.ok + second.errors).max().unwrap_or(0).max(1);
    let latency_y = |ms: u64| LATENCY_BOTTOM - HEIGHT * ((ms.max(1) as f64).log10() / f64::from(DECADES)).min(1.0);
    let height = 400 + LINE_HEIGHT * events.len();
    let mut parts = vec![
        format!(r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 -30 880 {height}" {FONT}>"#),
        format!(r#"<rect y="-30" width="880" height="{height}" fill="white"/>"#),
        format!(r#"<g font-weight="bold">{}</g>"#, text(LEFT, -10.0, "start", title)),
        text(LEFT, 14.0, "start", "writes by the second in which they began: blue succeeded, red were given up"),
        text(LEFT, LATENCY_BOTTOM - HEIGHT - 8.0, "start", "latency of the slowest write that succeeded, in ms"),
        text(LEFT - 6.0, WRITES_BOTTOM - HEIGHT + 4.0, "end", &count_max.to_string()),
        text(LEFT - 6.0, WRITES_BOTTOM + 4.0, "end", "0"),
    ];
    for ms in (0..=DECADES).map(|power| 10_u64.pow(power)) {
        parts.push(bar(LEFT, latency_y(ms), WIDTH, 0.5, "silver"));
        parts.push(text(LEFT - 6.0, latency_y(ms) + 4.0, "end", &ms.to_string()));
    }
    for (index, second) in seconds.iter().enumerate() {
        let x = LEFT + step * index as f64;
        let [ok, errors] = [second.ok, second.errors].map(|count| HEIGHT * count as f64 / count_max as f64);
        parts.push(bar(x, WRITES_BOTTOM, step, ok, "steelblue"));
        parts.push(bar(x, WRITES_BOTTOM - ok, step, errors, "crimson"));
        parts.push(bar(x, LATENCY_BOTTOM, step, LATENCY_BOTTOM - latency_y(second.slowest_ms), "darkorange"));
        if index.is_multiple_of(seconds.len().div_ceil(10)) {
            parts.push(text(x, LATENCY_BOTTOM + 16.0, "middle", &format!("{index} s")));
        }
    }
    for (index, event) in events.iter().enumerate() {
        let number = index + 1;
        let at_s = event.at_ms as f64 / 1e3;
        let x = LEFT + (step * at_s).min(WIDTH);
        parts.extend([WRITES_BOTTOM, LATENCY_BOTTOM].map(|bottom| bar(x, bottom, 1.0, HEIGHT, "black")));
        // Events that follow each other closely would hide each other's numbers.
        parts.push(text(x, WRITES_BOTTOM - HEIGHT - [3.0, 15.0][index % 2], "middle", &number.to_string()));
        parts.push(text(
            LEFT,
            (360 + LINE_HEIGHT * index) as f64,
            "start",
            &format!("{number}: {at_s:.3} s, {}", event.what),
        ));
    }
    parts.join("\n") + "\n</svg>\n"
}

fn bar(x: f64, bottom: f64, width: f64, height: f64, colour: &str) -> String {
    format!(r#"<rect x="{x:.1}" y="{:.1}" width="{width:.2}" height="{height:.1}" fill="{colour}"/>"#, bottom - height)
}

fn text(x: f64, y: f64, anchor: &str, content: &str) -> String {
    let content = content.replace('&', "&amp;").replace('<', "&lt;").replace(char::is_control, " ");
    format!(r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{content}</text>"#)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drill_plot_draws_errors_latency_and_events() {
        let seconds =
            [SecondStats { ok: 4, errors: 0, slowest_ms: 1 }, SecondStats { ok: 1, errors: 3, slowest_ms: 100 }];
        let svg = render_svg("Drill one: met", &seconds, &[TimelineEvent { at_ms: 500, what: "a < b".into() }]);
        for part in [
            r#"x="460.0" y="50.0" width="400.00" height="90.0" fill="crimson""#,
            r#"x="460.0" y="260.0" width="400.00" height="60.0" fill="darkorange""#,
            r#"x="260.0" y="50.0" width="1.00" height="120.0" fill="black""#,
            "Drill one: met",
            "1: 0.500 s, a &lt; b",
        ] {
            assert!(svg.contains(part), "{part}\n{svg}");
        }
    }
}
