//! Tests of the way back after a mistake.
