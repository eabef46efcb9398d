//! Tests with crashes, faults and damage on a simulated disk. The results are compared with a simple model.

mod cuts;
mod flips;
mod formats;
mod lives;
mod model;
mod orders;
mod seeds;
mod writing;
