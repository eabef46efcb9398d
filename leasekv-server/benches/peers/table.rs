//! The table of results. A row can have a target, which leasekv should reach.

use std::fmt;

use comfy_table::presets::ASCII_MARKDOWN;

use crate::systems::Kind;

pub(crate) struct Table {
    table: comfy_table::Table,
    /// The benchmarked systems, one per column. leasekv comes first.
    systems: &'static [Kind],
}

impl Table {
    pub(crate) fn new(systems: &'static [Kind]) -> Table {
        let mut table = comfy_table::Table::new();
        table.load_style(ASCII_MARKDOWN);
        let mut header = vec!["256-byte values"];
        header.extend(systems.iter().map(|kind| kind.name()));
        header.extend(["leasekv's share", "wanted"]);
        table.set_header(header);
        Table { table, systems }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    fn row(&mut self, what: &str, figures: &[(Kind, f64)], share: String, wanted: String) {
        let mut row = vec![what.to_owned()];
        let columns = self.systems.iter();
        row.extend(columns.map(|kind| figure(figures, *kind).map_or(String::new(), rounded)));
        row.extend([share, wanted]);
        self.table.add_row(row);
    }

    /// Adds a row of results without a target.
    pub(crate) fn plain(&mut self, what: &str, figures: &[(Kind, f64)]) {
        self.row(what, figures, String::new(), String::new());
    }

    /// Adds a row of results. For each `(system, factor)` in `wanted`, leasekv's result should be at least `factor`
    /// times that system's result.
    pub(crate) fn ratio_at_least(&mut self, what: &str, figures: &[(Kind, f64)], wanted: &[(Kind, f64)]) {
        self.ratio_row(what, figures, wanted, "at least");
    }

    /// Adds a row of results. For each `(system, factor)` in `wanted`, leasekv's result should be at most `factor`
    /// times that system's result.
    pub(crate) fn ratio_at_most(&mut self, what: &str, figures: &[(Kind, f64)], wanted: &[(Kind, f64)]) {
        self.ratio_row(what, figures, wanted, "at most");
    }

    fn ratio_row(&mut self, what: &str, figures: &[(Kind, f64)], all: &[(Kind, f64)], word: &str) {
        let own = figure(figures, self.systems[0]);
        let shares = all.iter().filter_map(|(kind, _)| {
            let share = own? / figure(figures, *kind)?;
            Some(format!("{share:.2} × {}", kind.name()))
        });
        let shares: Vec<String> = shares.collect();
        let wanted = all.iter();
        let wanted: Vec<String> = wanted.map(|(_, wanted)| format!("{wanted:.2}")).collect();
        let wanted = format!("{word} {}", wanted.join(", "));
        self.row(what, figures, shares.join(", "), wanted);
    }

    /// Adds a row of results. leasekv's result should be at least `wanted`.
    pub(crate) fn value_at_least(&mut self, what: &str, figures: &[(Kind, f64)], wanted: f64) {
        self.row(what, figures, String::new(), format!("at least {wanted}"));
    }

    /// Adds a row of results. leasekv's result should be at most `wanted`.
    pub(crate) fn value_at_most(&mut self, what: &str, figures: &[(Kind, f64)], wanted: f64) {
        self.row(what, figures, String::new(), format!("at most {wanted}"));
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.table.fmt(f)
    }
}

fn figure(figures: &[(Kind, f64)], wanted: Kind) -> Option<f64> {
    let found = figures.iter().find(|(kind, _)| *kind == wanted);
    found.map(|(_, figure)| *figure)
}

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
