//! Exports this binary's `getrandom` symbol, which the `getrandom` crates look up by name at run
//! time (see `src/os.rs`).

fn main() {
    println!("cargo:rustc-link-arg=-Wl,--export-dynamic-symbol=getrandom");
    println!("cargo:rerun-if-changed=build.rs");
}
