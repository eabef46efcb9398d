//! Derives the fields of `INFO` that a server of 0.11.0 lacks, for a rolling upgrade. That release has these facts only
//! in the table of `member list` and in `not_ready_reason`.

use crate::server::outbound::resp::info_field;

/// Adds the fields to `info`. `table` is empty if the server has redirected that request to its leader.
pub(super) fn complete(info: &str, table: &str) -> String {
    let rows = table.lines().skip(1).filter_map(|line| {
        let cells = Vec::from_iter(line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()));
        let [id, address, role, state] = cells[..] else { return None };
        let (reachable, working) =
            (u8::from(state != "unreachable"), u8::from(matches!(state, "up to date" | "catching up")));
        Some(format!("id={id},address={address},role={role},reachable={reachable},working={working}"))
    });
    let members = rows.enumerate().map(|(number, row)| format!("\nmember{number}:{row}"));
    let reason = info_field(info.as_bytes(), "not_ready_reason").unwrap_or_default();
    let conflicts = [
        ("belongs to another cluster", "\npeer_in_other_cluster:1"),
        ("remembers another directory", "\npeer_knows_other_directory:1"),
    ];
    let conflicts = conflicts.into_iter().filter(|(text, _)| reason.contains(text)).map(|(_, field)| field.to_owned());
    [info.to_owned()].into_iter().chain(members).chain(conflicts).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_of_the_previous_release_become_fields() {
        let table = "ID    ADDRESS  ROLE      STATE\n\
                     0001  a:1      leader    up to date\n\
                     0002  b:1      follower  disk hangs\n\
                     0003  c:1      learner   unreachable\n\
                     0004  d:1      follower  catching up\n\
                     This is the view of member 0001, and may be outdated: there is no leader\n";
        let expected = "\nmember0:id=0001,address=a:1,role=leader,reachable=1,working=1\
                        \nmember1:id=0002,address=b:1,role=follower,reachable=1,working=0\
                        \nmember2:id=0003,address=c:1,role=learner,reachable=0,working=0\
                        \nmember3:id=0004,address=d:1,role=follower,reachable=1,working=1";
        assert_eq!(complete("", table), expected);
        for (reason, field) in [
            ("the server that runs as member 0002 belongs to another cluster with", "peer_in_other_cluster"),
            ("member 0002 has data, and remembers another directory for it", "peer_knows_other_directory"),
        ] {
            assert!(complete(&format!("not_ready_reason:{reason}"), "").ends_with(&format!("\n{field}:1")));
        }
    }
}
