//! Plain-text tables.

/// A longer cell shifts only its own row. Otherwise one stream's name could make every row wrap.
const MAX_WIDTH: usize = 80;

/// Renders a heading and rows in left-aligned columns.
pub fn render(heading: &[&str], rows: &[Vec<String>]) -> String {
    let mut widths: Vec<usize> = heading.iter().map(|h| h.chars().count()).collect();
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            let length = cell.chars().count();
            if length <= MAX_WIDTH {
                *width = length.max(*width);
            }
        }
    }

    let mut text = String::new();
    let mut line = |cells: &mut dyn Iterator<Item = &str>| {
        let mut out = String::new();
        for (width, cell) in widths.iter().zip(cells) {
            out.push_str(cell);
            out.extend(std::iter::repeat_n(' ', width.saturating_sub(cell.chars().count()) + 2));
        }
        text.push_str(out.trim_end());
        text.push('\n');
    };
    line(&mut heading.iter().copied());
    for row in rows {
        line(&mut row.iter().map(String::as_str));
    }
    text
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
