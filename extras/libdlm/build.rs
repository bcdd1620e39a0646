//! Sets the library's soname.

fn main() {
    println!("cargo::rustc-cdylib-link-arg=-Wl,-soname,libdlm.so.3");
    println!("cargo::rerun-if-changed=build.rs");
}
