//! Accepts the numbers that Python's JSON module writes in violation of the standard, as the course's simulator does.

/// Replaces `NaN` and infinite numbers by `null`. Python's JSON module writes and reads them, although JSON does not
/// allow them.
pub(super) fn replace_non_finite(text: &str) -> String {
    let mut replaced = String::with_capacity(text.len());
    let (mut in_string, mut escaped) = (false, false);
    let mut rest = text;
    while let Some(next) = rest.chars().next() {
        let odd = ["NaN", "Infinity", "-Infinity"].into_iter().find(|odd| !in_string && rest.starts_with(odd));
        if let Some(odd) = odd {
            replaced.push_str("null");
            rest = &rest[odd.len()..];
            continue;
        }
        match next {
            _ if escaped => escaped = false,
            '\\' => escaped = in_string,
            '"' => in_string = !in_string,
            _ => {}
        }
        replaced.push(next);
        rest = &rest[next.len_utf8()..];
    }
    replaced
}
