//! The tests of the replica and its library, except for those in `protocol`.

mod child;
mod net;

mod architecture;
mod disk;
mod replica_process;
mod wire;

use replica_process::replica;
