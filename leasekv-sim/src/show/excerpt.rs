//! Draws an excerpt of a replica's source, as compilers do.

use std::time::Duration;

use annotate_snippets::{AnnotationKind, Group, Level, Renderer, Snippet};
use console::{Style, measure_text_width as width};

use super::paint::Paint;
use super::reasons::sanitize;
use super::wrap::pieces_of_code;
use crate::verdict::causes::{Excerpt, Mark, seconds};

/// The renderer must not cut lines: an excerpt's own limits are lower.
const WIDTH: usize = 10_000;
/// A label goes on in the next line after about this many columns of source, with this indentation.
const LABEL_END: usize = 120;
const LABEL_INDENT: usize = 8;
/// Source is never folded into fewer columns.
const MIN_ROOM: usize = 24;

/// Returns the lines of the drawing. Each begins with a space, and none is blank.
pub(super) fn lines(excerpt: &Excerpt, paint: Paint) -> Vec<String> {
    let others = excerpt.elsewhere.iter().flat_map(|it| of_file(it, false, paint));
    of_file(excerpt, true, paint).into_iter().chain(others).collect()
}

fn of_file(excerpt: &Excerpt, is_main: bool, paint: Paint) -> Vec<String> {
    let Excerpt { replica, file, line, function, .. } = excerpt;
    let function = if function == "<module>" { String::new() } else { format!(" in {function}") };
    let time = seconds(Duration::from_nanos(excerpt.time_ns));
    let all: Vec<(u32, &str)> = excerpt.lines.iter().map(|(number, text)| (*number, text.as_str())).collect();
    let digits = |run: &[(u32, &str)]| run.last().map_or(0, |it| it.0.to_string().len());
    let margin = " ".repeat(digits(&all));
    let mut lines = vec![sanitize(&match is_main {
        true => format!(" {margin}--> {file}:{line}{function}, replica {replica} at {time}"),
        false => format!(" {margin}::: {file}:{line}{function}"),
    })];
    for (at, run) in all.chunk_by(|a, b| a.0 + 1 == b.0).enumerate() {
        // A gap is shown in the margin of the label above it, or else by the numbers alone.
        let blank = format!(" {margin} |");
        if let Some(last) = lines.last_mut().filter(|it| at > 0 && console::strip_ansi_codes(it).starts_with(&blank)) {
            *last = format!(" {}{}", ".".repeat(margin.len()), last.replacen(' ', "", margin.len() + 1));
        }
        let margin = " ".repeat(digits(&all) - digits(run));
        let drawn = draw(excerpt, is_main, run, common_indent(&all), paint);
        let mut labels: Vec<Vec<String>> = excerpt.marks.iter().map(|it| label(it, common_indent(&all))).collect();
        for line in drawn.lines() {
            let plain = console::strip_ansi_codes(line);
            lines.extend((!matches!(plain.trim(), "" | "|")).then(|| format!(" {margin}{line}")));
            if let Some(label) = labels.iter_mut().find(|it| it.len() > 1 && plain.ends_with(&it[0])) {
                let start = format!("{:1$}| {2:LABEL_INDENT$}", "", digits(&all) + 2, "");
                lines.extend(label.drain(..).skip(1).map(|it| format!("{start}{it}")));
            }
        }
    }
    let columns = paint.columns.map_or(usize::MAX, usize::from);
    if lines[1..].iter().any(|line| width(line) > columns) {
        lines.truncate(1);
        let room = columns.saturating_sub(margin.len() + "  | ".len()).max(MIN_ROOM);
        for &line in &all {
            for (at, row) in folded(excerpt, is_main, line, (common_indent(&all), room), paint).iter().enumerate() {
                let number = if at == 0 { line.0.to_string() } else { String::new() };
                let margin = format!("{number:>0$} |", margin.len());
                lines.push(format!(" {} {row}", paint.apply(Style::new().blue().bright().bold(), &margin)));
            }
        }
    }
    lines
}

/// Draws a line without its first `cut` bytes in rows of `room` columns, each piece of it above its marks. The renderer
/// could only cut the line off.
fn folded(
    excerpt: &Excerpt,
    is_main: bool,
    (number, source): (u32, &str),
    (cut, room): (usize, usize),
    paint: Paint,
) -> Vec<String> {
    let source = &source[cut.min(source.len())..];
    let shown = |end: usize| sanitize(&source[..source.floor_char_boundary(end)]);
    let text = shown(source.len());
    let offset = |column: usize| text.floor_char_boundary(shown(column.saturating_sub(cut)).len());
    let hanging = (indent(&text) + 4).min(room / 2);
    let mut rows = Vec::new();
    for piece in pieces_of_code(&text, (room, room - hanging)) {
        let left = if piece.start == 0 { 0 } else { hanging };
        rows.push(format!("{:left$}{}", "", &text[piece.clone()]));
        for (rank, mark) in excerpt.marks.iter().enumerate() {
            let (span, is_primary, label) = (mark.span, is_main && rank == 0, mark.label_parts());
            let start = if span.line == number { offset(span.column) } else { indent(&text) };
            let end = if span.end_line == number { offset(span.end_column) } else { text.len() };
            let (from, to) = (start.max(piece.start), end.min(piece.end));
            if !(span.line..=span.end_line).contains(&number) || from >= to || !is_primary && label.is_empty() {
                continue;
            }
            let (sign, style) = if is_primary { ("^", Style::new().red()) } else { ("-", Style::new().blue()) };
            let signs = " ".repeat(left + width(&text[piece.start..from])) + &sign.repeat(width(&text[from..to]));
            let ends_here = span.end_line == number && text[to..end].trim().is_empty();
            let marked = labelled(signs, if ends_here { &label } else { &[] }, room);
            rows.extend(marked.iter().map(|row| paint.apply(style.clone().bright().bold(), row)));
        }
    }
    rows
}

/// Appends the parts of a label to a mark's `signs`, in rows of `room` columns.
fn labelled(signs: String, label: &[String], room: usize) -> Vec<String> {
    let mut rows = vec![signs];
    for part in label.iter().map(|part| sanitize(part)) {
        match rows.last_mut() {
            Some(row) if width(row) + 1 + width(&part) <= room => *row += &format!(" {part}"),
            _ => {
                let pieces = pieces_of_code(&part, (room - LABEL_INDENT, room - LABEL_INDENT));
                rows.extend(pieces.into_iter().map(|piece| format!("{:LABEL_INDENT$}{}", "", &part[piece])));
            }
        }
    }
    rows
}

/// The lines of a mark's label, below source without its first `cut` bytes.
fn label(mark: &Mark, cut: usize) -> Vec<String> {
    let (mut lines, mut column) = (Vec::<String>::new(), mark.span.end_column.saturating_sub(cut));
    for part in mark.label_parts().iter().map(|it| sanitize(it)) {
        column += part.chars().count() + 1;
        match lines.last_mut() {
            Some(last) if column <= LABEL_END || last.ends_with(':') => *last += &format!(" {part}"),
            Some(_) => {
                column = LABEL_INDENT + part.chars().count();
                lines.push(part);
            }
            None => lines.push(part),
        }
    }
    lines
}

fn indent(text: &str) -> usize {
    text.len() - text.trim_start_matches([' ', '\t']).len()
}

fn common_indent(lines: &[(u32, &str)]) -> usize {
    lines.iter().filter(|it| !it.1.is_empty()).map(|it| indent(it.1)).min().unwrap_or(0)
}

/// Draws consecutive lines, without their first `cut` bytes.
fn draw(excerpt: &Excerpt, is_main: bool, run: &[(u32, &str)], cut: usize, paint: Paint) -> String {
    let texts: Vec<&str> = run.iter().map(|it| &it.1[cut.min(it.1.len())..]).collect();
    let offset = |line: u32, column: usize| {
        let at = run.iter().position(|it| it.0 == line)?;
        let before: usize = texts[..at].iter().map(|it| it.len() + 1).sum();
        Some(before + texts[at].floor_char_boundary(column.saturating_sub(cut)))
    };
    let annotations = excerpt.marks.iter().enumerate().filter_map(|(rank, mark)| {
        let (start, end) =
            (offset(mark.span.line, mark.span.column)?, offset(mark.span.end_line, mark.span.end_column)?);
        let is_primary = is_main && rank == 0;
        let kind = if is_primary { AnnotationKind::Primary } else { AnnotationKind::Context };
        let label = label(mark, cut).into_iter().next();
        (is_primary || label.is_some()).then(|| kind.span(start..end.max(start)).label(label))
    });
    // The renderer shows the control characters of ASCII as pictures. The others keep their number of bytes.
    let source = texts.join("\n").replace(|it: char| it.is_control() && !it.is_ascii(), "¿").replace('\r', " ");
    let snippet = Snippet::source(source).line_start(run[0].0 as usize).fold(false).annotations(annotations);
    let renderer = if paint.colour() { Renderer::styled() } else { Renderer::plain() };
    renderer.term_width(WIDTH).render(&[Group::with_level(Level::ERROR).element(snippet)])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::record::sight::Span;
    use leasekv::id::Id;

    fn drawn(source: &[(u32, &str)], marks: Vec<Mark>) -> Vec<String> {
        drawn_within(None, source, marks)
    }

    fn drawn_within(columns: Option<u16>, source: &[(u32, &str)], marks: Vec<Mark>) -> Vec<String> {
        let excerpt = Excerpt {
            replica: Id(2),
            time_ns: 1_500_000_000,
            file: "raft.py".to_owned(),
            line: 99,
            function: "vote".to_owned(),
            lines: source.iter().map(|(line, text)| (*line, (*text).to_owned())).collect(),
            marks,
            caption: None,
            elsewhere: Vec::new(),
        };
        lines(&excerpt, Paint::new(false).within(columns))
    }

    fn mark(line: u32, column: usize, end_line: u32, end_column: usize) -> Mark {
        Mark { span: Span { line, column, end_line, end_column }, ..Mark::default() }
    }

    #[test]
    fn marks_stand_below_their_text_whatever_its_tabs_and_letters() {
        let values = vec![("größe".to_owned(), "5".to_owned())];
        let marks = vec![
            Mark { outcome: Some(false), values, ..mark(99, 18, 99, 29) },
            Mark { remark: Some("never ran".to_owned()), ..mark(103, 3, 103, 9) },
        ];
        let expected = [
            "    --> raft.py:99 in vote, replica 0002 at 1.500 s",
            "  99 | if '日本' and größe > 5:",
            " ... |               ^^^^^^^^^ false: größe = 5",
            " 103 |     lead()",
            "     |     ------ never ran",
        ];
        assert_eq!(drawn(&[(99, "\t\tif '日本' and größe > 5:"), (103, "\t\t\tlead()")], marks), expected);
    }

    #[test]
    fn a_long_label_goes_on_in_the_next_line() {
        let values = ["a", "b", "c"].map(|it| (it.to_owned(), "0".repeat(50))).to_vec();
        let drawn = drawn(&[(99, "f(a, b, c)")], vec![Mark { values, ..mark(99, 0, 99, 10) }]);
        assert_eq!(drawn[3..], [format!("    |         b = {0}, c = {0}", "0".repeat(50))]);
    }

    #[test]
    fn a_mark_follows_its_code_into_the_next_row() {
        let marks = vec![Mark { outcome: Some(false), ..mark(99, 16, 99, 41) }];
        let drawn = drawn_within(Some(36), &[(99, "if '日本' and len(votes) > len(members):")], marks);
        let expected = [
            " 99 | if '日本' and len(votes) >",
            "    |               ^^^^^^^^^^^^",
            "    |     len(members):",
            "    |     ^^^^^^^^^^^^ false",
        ];
        assert_eq!(drawn[1..], expected);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn any_excerpt_gives_indented_printable_lines(
            texts in prop::array::uniform3("[a é日\t\r\x1b\u{9b}\u{202e}\u{301}]{0,8}"),
            spans in prop::collection::vec((1..4u32, 0..12usize, 1..4u32, 0..12usize), 1..4),
            columns in prop::option::of(1..30u16),
        ) {
            let label = || Some(texts[0].clone());
            let marks = spans.iter().map(|it| Mark { remark: label(), ..mark(it.0, it.1, it.2, it.3) }).collect();
            for line in drawn_within(columns, &[(1, &texts[0]), (2, &texts[1]), (3, &texts[2])], marks) {
                prop_assert!(line.starts_with(' ') && !line.trim().is_empty() && !line.contains(char::is_control), "{line:?}");
            }
        }
    }
}
