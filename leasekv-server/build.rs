//! Compiles the settings of the program's allocator.

use std::env;

fn main() {
    println!("cargo::rustc-check-cfg=cfg(sanitized)");
    let files = ["src/allocator.c", "src/allocator_addresses.c"];
    files.iter().for_each(|file| println!("cargo::rerun-if-changed={file}"));
    let headers = env::var_os("DEP_MIMALLOC_INCLUDE").expect("libmimalloc-sys names its headers");
    for object in cc::Build::new().warnings(true).include(headers).files(files).compile_intermediates() {
        println!("cargo::rustc-link-arg-bins={}", object.display());
    }
    println!("cargo::rustc-link-arg-bins=-Wl,--wrap=mmap,--wrap=munmap");
    // The objects come after all libraries, and some linkers do not look back.
    println!("cargo::rustc-link-arg-bins=-lc");
}
