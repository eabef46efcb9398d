//! Runs unmodified Python replicas in virtual time, so that a seed reproduces a run.
//!
//! Most student replicas are a single-threaded loop around a UDP socket and a clock. At startup, Python automatically
//! imports our `sitecustomize.py`, which replaces clocks, random numbers and sockets with simulated ones. The replica
//! and the simulator then take turns running. A replica is refused if it depends on real time in any other way, for
//! example through threads.
//!
//! | file | contents |
//! | --- | --- |
//! | `sitecustomize.py` | loads the next file into the replica's process, or says why it cannot |
//! | `leasekv_virtual_time.py` | the simulated clocks, random numbers and sockets |
//! | `leasekv_places.py` | notes the lines that send, read, wait and crash |
//! | `leasekv_watch.py` | traces the program in a watched replay |
//! | `leasekv_statements.py` | what each statement of a file may change, and its condition |
//! | `leasekv_syntax.py` | describes those statements for the bench |
//! | `leasekv_probes.py` | the outcome of a condition, and the values of a statement |
//! | `leasekv_terms.py` | reads what an expression names without running the program's code |
//! | `leasekv_variables.py` | the variables by name, and their changes |
//! | `leasekv_values.py` | copies and compares values without running the program's code |
//! | `leasekv_queues.py` | the line that queued a message |
//! | `leasekv_debugger.py`, `debugger` | `--break`, in the replica and in the bench |
//! | `line_editor` | edits what the user types into the debugger |
//! | `notes` | the format of the notes |
//! | `recorder` | makes a `Sight` of the notes |
//! | `replay` | the end and the limits of a watched replay |
//! | `raw_output` | what a process writes past Python's `sys.stdout` and `sys.stderr` |
//! | [`timings`] | simulated execution times |
//! | `process` | one replica's process, and the connection to it |
//! | [`run`] | makes one run: the main loop in virtual time |

pub(crate) mod debugger;
mod line_editor;
mod notes;
mod process;
mod raw_output;
mod recorder;
mod replay;
pub(crate) mod run;
pub(crate) mod timings;
