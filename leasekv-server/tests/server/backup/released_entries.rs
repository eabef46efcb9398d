//! Tests that restarts and backups keep the pending entries that `XNACK` has released.

use super::dump_at::{PROGRAM, run_with_input};
use super::import::contents::{assert_equal, send};
use crate::client::Value;
use crate::cluster::Cluster;

fn has_format(backup: &[u8], number: u32) -> bool {
    String::from_utf8_lossy(backup).contains(&format!("leasekv backup, format {number}; "))
}

/// Claims the released entries of a group, and returns their IDs.
fn claim(cluster: &Cluster, group: &str) -> Vec<String> {
    let reply =
        cluster.leader_client().submit_line(&format!("XREADGROUP GROUP {group} cay CLAIM 3600000 STREAMS jobs >"));
    let entries = reply.into_list().remove(0).into_list().remove(1).into_list();
    entries.into_iter().map(|entry| entry.into_list()[0].text()).collect()
}

#[test]
fn a_backup_has_format_4_only_while_entries_are_released() {
    let (mut source, target) = (Cluster::start(1, &[]), Cluster::start(1, &[]));
    send(
        &mut source.client(0),
        "XADD jobs 1 a b; XADD jobs 2 a b; XADD jobs 3 a b; XADD jobs 4 a b; XADD jobs ACKED MAXLEN 9 5 a b;
         XGROUP CREATE jobs g 0; XGROUP CREATE jobs h 0; XGROUP CREATE jobs unmanned $;
         XREADGROUP GROUP g ann CLAIM 0 STREAMS jobs >;
         XREADGROUP GROUP h bob STREAMS jobs >; XACKDEL jobs g DELREF IDS 1 5",
    );
    assert!(has_format(&source.dump(0), 2));
    send(&mut source.client(0), "XNACK jobs g FAIL IDS 3 4 1 3; XNACK jobs h FATAL IDS 2 3 2; XDEL jobs 1");
    send(&mut source.client(0), "XNACK jobs unmanned FAIL IDS 1 2 FORCE");
    source.kill(0);
    source.restart(0);
    source.leader();
    let backup = source.dump(0);
    assert!(has_format(&backup, 4));
    run_with_input(PROGRAM, &format!("import - --at {}", target.address(0)), &backup, 0);
    assert_equal(source.client(0), target.client(0));
    for cluster in [&source, &target] {
        assert_eq!([claim(cluster, "g"), claim(cluster, "h")], [["4-0", "3-0"], ["3-0", "2-0"]]);
    }
    assert_eq!(source.client(0).submit_line("XACK jobs g 1"), Value::Integer(1));
    assert_eq!(source.client(0).submit_line("XACK jobs unmanned 2"), Value::Integer(1));
    assert!(has_format(&source.dump(0), 2));
}
