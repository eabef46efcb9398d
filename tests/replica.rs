//! The tests of the replica and its library, except for those in `protocol`.

mod child;
mod net;

mod architecture;
#[cfg(feature = "disk")]
#[path = "../examples/counter.rs"]
mod counter;
mod disk;
mod replica_process;
mod wire;

use replica_process::replica;

#[test]
#[cfg(feature = "disk")]
fn the_example_of_a_counter_keeps_its_count() {
    counter::main().expect("it runs");
}
