//! Terminal charts of a value over time.

const EIGHTHS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const HEIGHT: usize = 3;
/// The width of the labels to the left of a chart.
const MARGIN: usize = 8;

/// Draws one column per value, on a scale from 0 to `top`, which `label` names.
pub(crate) fn columns(values: &[f64], top: f64, label: &str) -> String {
    // Small values stay visible, but rounding errors do not.
    let height = |value: &f64| (value / top * (HEIGHT * 8) as f64 - 0.01).ceil() as usize;
    let row = |row: usize| {
        let cells: String =
            values.iter().map(|it| EIGHTHS[height(it).saturating_sub(row * 8).min(8)]).collect();
        let label = if row + 1 == HEIGHT { label } else { "" };
        format!("{label:>MARGIN$} │{}\n", cells.trim_end())
    };
    (0..HEIGHT).rev().map(row).collect()
}

/// Draws the time axis below `width` columns, with a mark at each of `marks`.
pub(crate) fn axis(width: usize, marks: &[usize], end: &str) -> String {
    let line: String = (0..width).map(|column| if marks.contains(&column) { '┴' } else { '─' }).collect();
    format!("{:MARGIN$} └{line}\n{:MARGIN$}  0s {end:>rest$}\n", "", "", rest = width.saturating_sub(3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_proportional() {
        let chart = columns(&[6.0, 3.0, 0.01, 1e-9, 0.0], 6.0, "6") + &axis(8, &[1], "1m");
        let lines: Vec<_> = chart.lines().map(str::trim).collect();
        assert_eq!(lines, ["6 │█", "│█▄", "│██▁", "└─┴──────", "0s    1m"]);
    }
}
