//! Helpers for the tables of results.

/// Formats a number with fewer decimals the larger it is: 1.23, 12.3, 123, 1234.
pub(crate) fn rounded(figure: f64) -> String {
    match figure {
        100.0.. => format!("{figure:.0}"),
        10.0.. => format!("{figure:.1}"),
        _ => format!("{figure:.2}"),
    }
}

/// The median. If the number of values is even, this is the higher one of the two middle values.
pub(crate) fn median(figures: impl Iterator<Item = f64>) -> f64 {
    let mut figures: Vec<f64> = figures.collect();
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}
