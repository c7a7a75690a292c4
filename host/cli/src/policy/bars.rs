//! Terminal bar charts with a resolution of one eighth of a character.

const EIGHTHS: [&str; 8] = ["", "▏", "▎", "▍", "▌", "▋", "▊", "▉"];

/// Draws `value` on a scale where `max` fills `width` characters.
pub(crate) fn bar(value: f64, max: f64, width: usize) -> String {
    if value <= 0.0 || max <= 0.0 {
        return String::new();
    }
    let eighths = ((value / max).min(1.0) * width as f64 * 8.0).round() as usize;
    // Keep small non-zero values visible.
    let eighths = eighths.max(1);
    "█".repeat(eighths / 8) + EIGHTHS[eighths % 8]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_proportional() {
        assert_eq!(bar(4.0, 4.0, 3), "███");
        assert_eq!(bar(2.0, 4.0, 3), "█▌");
        assert_eq!(bar(9.0, 4.0, 3), "███");
        assert_eq!(bar(0.001, 4.0, 3), "▏");
        assert_eq!((bar(0.0, 4.0, 3), bar(1.0, 0.0, 3)), (String::new(), String::new()));
    }
}
