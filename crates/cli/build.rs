//! Keeps the relocations in the optimised program, so that `benches/lay-out` can move its functions.

#[expect(clippy::disallowed_methods, reason = "Cargo tells build scripts the profile in the environment")]
fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        println!("cargo::rustc-link-arg-bin=holdfast=-Wl,--emit-relocs");
    }
}
