//! Colours for terminal output.

use console::Style;

use crate::verdict::scoring::Tier;

/// Applies colours to texts, or leaves them plain.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Paint {
    colour: bool,
    /// The terminal's width; `None` if the output is not a terminal.
    pub(super) columns: Option<u16>,
}

impl Paint {
    pub(crate) fn new(colour: bool) -> Self {
        Paint { colour, columns: None }
    }

    pub(super) fn within(self, columns: Option<u16>) -> Self {
        Paint { columns, ..self }
    }

    pub(crate) fn colour(self) -> bool {
        self.colour
    }

    pub(super) fn apply(self, style: Style, text: &str) -> String {
        style.force_styling(self.colour).apply_to(text).to_string()
    }

    pub(crate) fn heading(self, text: &str) -> String {
        self.apply(Style::new().bold(), text)
    }

    pub(super) fn good(self, text: &str) -> String {
        self.apply(Style::new().green().bold(), text)
    }

    /// Formats an error or a failure.
    pub(crate) fn bad(self, text: &str) -> String {
        self.apply(Style::new().red().bold(), text)
    }

    pub(crate) fn warning(self, text: &str) -> String {
        self.apply(Style::new().yellow(), text)
    }

    /// Gives a text one of several colours, so that neighbouring items can be distinguished.
    pub(crate) fn palette(self, which: usize, text: &str) -> String {
        const COLOURS: [u8; 6] = [39, 214, 43, 176, 220, 110];
        self.apply(Style::new().color256(COLOURS[which % COLOURS.len()]), text)
    }

    pub(super) fn tier(self, tier: Tier, text: &str) -> String {
        match tier {
            Tier::Bonus => self.apply(Style::new().green(), text),
            Tier::Full => text.to_owned(),
            Tier::Partial => self.apply(Style::new().yellow(), text),
            Tier::None => self.apply(Style::new().red(), text),
        }
    }
}
