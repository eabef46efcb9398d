//! Makes a program's source, names and values fit for one line of a page.

/// Returns `text` with Python's escapes for characters that are invisible, break the line or reorder it. Tabs stay. Of
/// a text with more than `most` characters, the beginning and the end remain.
pub(super) fn legible(text: &str, most: usize) -> String {
    let count = text.chars().count();
    if count > most {
        let head: String = text.chars().take(most / 2).collect();
        let tail: String = text.chars().skip(count - most / 2).collect();
        return format!("{} …(shortened)… {}", legible(&head, most), legible(&tail, most));
    }
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\t' => shown.push('\t'),
            '\n' => shown.push_str("\\n"),
            '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{ad}' => shown += &format!("\\x{:02x}", u32::from(character)),
            '\u{61c}'
            | '\u{200b}'
            | '\u{200e}'
            | '\u{200f}'
            | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}'
            | '\u{feff}' => shown += &format!("\\u{:04x}", u32::from(character)),
            _ => shown.push(character),
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_seen_is_written_as_an_escape() {
        assert_eq!(legible("\té\u{202e}<b>\u{1b}\n\u{2066}", 20), "\té\\u202e<b>\\x1b\\n\\u2066");
    }

    #[test]
    fn a_long_text_keeps_both_ends() {
        assert_eq!(legible("äbcdefghiö", 4), "äb …(shortened)… iö");
    }
}
