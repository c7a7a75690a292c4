//! Plain-text tables.

use std::fmt::Display;

/// A longer cell shifts only its own row. Otherwise one stream's name could make every row wrap.
const MAX_WIDTH: usize = 80;

/// Renders a heading and rows in left-aligned columns.
pub(crate) fn render(heading: &[&str], rows: &[Vec<String>]) -> String {
    let mut widths: Vec<usize> = heading.iter().map(|h| h.chars().count()).collect();
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            let length = cell.chars().count();
            if length <= MAX_WIDTH {
                *width = length.max(*width);
            }
        }
    }

    let mut text = render_row(heading, &widths);
    text.extend(rows.iter().map(|row| render_row(row, &widths)));
    text
}

fn render_row(cells: &[impl Display], widths: &[usize]) -> String {
    let line = String::from_iter(cells.iter().zip(widths).map(|(cell, &width)| format!("{cell:width$}  ")));
    format!("{}\n", line.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up() {
        let rows = [vec!["1".to_owned(), "http://a".to_owned()], vec!["10".to_owned(), "-".to_owned()]];
        assert_eq!(render(&["ID", "ADDRESS"], &rows), "ID  ADDRESS\n1   http://a\n10  -\n");
    }

    #[test]
    fn a_very_long_cell_does_not_widen_its_column() {
        let long = "x".repeat(MAX_WIDTH + 1);
        let rows = [vec![long.clone(), "1".to_owned()], vec!["/a".to_owned(), "2".to_owned()]];
        assert_eq!(render(&["NAME", "COUNT"], &rows), format!("NAME  COUNT\n{long}  1\n/a    2\n"));
    }
}
