//! The `leasekv` binary: a replica that exchanges JSON messages over UDP. The code is in [`leasekv::course`].

fn main() -> std::process::ExitCode {
    leasekv::course::program::main()
}
