//! The only place that reads facts back from the texts of stored results.
//!
//! Results have no fields for some facts. Their texts carry these behind fixed markers, which belong to the format.

pub(super) const GUESS: &str = "Guess, assuming that ";
pub(super) const GUESSED_EVIDENCE: &str = "guess, assuming Raft's messages: ";
/// Begins the evidence that may quote the program. Behind `; `, it begins that part of a fact.
pub(super) const SEEN: &str = "seen: ";

/// Whether the text of a violation describes what the clients saw, and not a broken invariant.
pub(super) fn is_seen_by_clients(violation: &str) -> bool {
    ["incorrect: ", "not linearizable"].iter().any(|start| violation.starts_with(start))
}

/// The fact in the text of a stored cause.
fn fact_of(text: &str) -> &str {
    text.split_once(GUESS).map_or(text, |(fact, _)| fact.strip_suffix(". ").unwrap_or(fact))
}

/// Marks the end of a fact as one that may quote the program.
pub(super) fn quoted_suffix(text: &str) -> String {
    format!("; {SEEN}{text}")
}

/// The text of a cause or of a sample, without what [`quoted_suffix`] has marked.
pub(crate) fn without_seen(text: &str) -> String {
    let fact = fact_of(text);
    format!("{}{}", fact.split_once(&quoted_suffix("")).map_or(fact, |it| it.0), &text[fact.len()..])
}

/// Whether evidence in JSON may quote the program. Results of earlier releases have only its text.
pub(crate) fn is_seen(evidence: &serde_json::Value) -> bool {
    evidence.get("seen").or(evidence.get("stop")).is_some()
        || evidence["text"].as_str().is_some_and(|it| it.starts_with(SEEN))
}

/// The first word behind the option `-r` in the command of a result.
pub(crate) fn replica_of(command: &str) -> Option<String> {
    shlex::split(command)?.into_iter().skip_while(|word| word != "-r").nth(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_path_names_no_replica() {
        assert_eq!(["./run 'a -r b.json'", r"'it'\''s -r a' -r b put"].map(replica_of), [None, Some("b".to_owned())]);
    }
}
