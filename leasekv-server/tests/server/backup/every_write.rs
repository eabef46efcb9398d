//! A property: whatever the write commands leave comes through a snapshot, a backup and an import.

use std::collections::BTreeSet;

use leasekv_server::redis::{Kind, look_up, table};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::dump_at::{PROGRAM, run_with_input};
use super::import::contents::{assert_equal, send};
use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, STANDALONE, await_text};
use crate::random_writes::{RandomWrites, SCRIPT};

const REQUESTS: usize = 4_000;

/// Sends the writes of a seed, and returns the commands that have succeeded.
fn write(mut client: Client, seed: u64) -> BTreeSet<&'static str> {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    let databases = [(); 3].map(|()| random.random_range(0..16));
    let mut writes = RandomWrites { random, databases, sha: client.submit(&["SCRIPT", "LOAD", SCRIPT]).text() };
    let requests = Vec::from_iter((0..REQUESTS).map(|number| writes.next(number < REQUESTS / 2)));
    let mut succeeded = BTreeSet::new();
    for requests in requests.chunks(100) {
        for (database, words) in requests {
            let words = Vec::from_iter(words.iter().map(String::as_str));
            client.send(&[request(&["SELECT", &database.to_string()]), request(&words)].concat()).expect("it reads");
        }
        for (_, words) in requests {
            assert_eq!(client.read().expect("a reply"), Value::ok());
            if !matches!(client.read().expect("a reply"), Value::Error(_)) {
                succeeded.insert(look_up(&Vec::from_iter(words.iter().map(String::as_bytes))).expect("a command").name);
            }
        }
    }
    succeeded
}

#[test]
fn the_generator_has_every_write_command() {
    let cluster = Cluster::start(1, &[]);
    let succeeded = BTreeSet::from_iter((0..4).flat_map(|seed| write(cluster.client(0), seed)));
    let has_subcommands = |name: &str| table::all().iter().any(|it| it.name.starts_with(&format!("{name}|")));
    let writes = table::all().iter().filter(|spec| spec.kind == Kind::Write && !has_subcommands(spec.name));
    assert_eq!(Vec::from_iter(writes.map(|spec| spec.name).filter(|name| !succeeded.contains(name))), [""; 0]);
}

#[test]
fn all_keys_come_through_a_snapshot_a_backup_and_an_import() {
    for seed in 0..4 {
        println!("seed {seed}");
        let (mut source, target) = (Cluster::start(1, &[STANDALONE]), Cluster::start(1, &[]));
        write(source.client(0), seed);
        let libraries = |cluster: &Cluster| cluster.client(0).submit_line("FUNCTION LIST WITHCODE");

        // A backup of the running server, and an import from it.
        let from_server = format!("import redis://{} --at {}", source.standalone_address(0), target.address(0));
        let backup = source.dump(0);
        for import in [from_server, format!("import - --at {}", target.address(0))] {
            send(&mut target.client(0), "FLUSHALL; FUNCTION FLUSH");
            run_with_input(PROGRAM, &import, &backup, 0);
            assert_equal(source.client(0), target.client(0));
            assert_eq!(libraries(&source), libraries(&target));
        }

        // After the rewrite, a start has only the snapshot.
        let mut client = source.client(0);
        send(&mut client, "BGREWRITEAOF");
        await_text("it has finished", || client.submit(&["INFO", "persistence"]), "aof_rewrite_in_progress:0");
        source.kill(0);
        source.restart(0);
        assert_equal(source.leader_client(), target.client(0));
        assert_eq!(libraries(&source), libraries(&target));
    }
}
