//! Copies each Rust example of the README to a file, so that the tests run its exact text.

use std::path::PathBuf;
use std::{env, fs};

const README: &str = "../../README.md";
const FILES: [&str; 3] = ["client.rs", "lock_type.rs", "model.rs"];

fn main() {
    println!("cargo::rerun-if-changed={README}");
    let readme = fs::read_to_string(README).expect("the README is readable");
    let blocks = readme.split("```").filter(|text| text.starts_with("rust"));
    let examples: Vec<_> = blocks.filter_map(|text| text.split_once('\n')).collect();
    assert_eq!(examples.len(), FILES.len(), "each example needs a test");

    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo runs this script"));
    for (file, (_, code)) in FILES.into_iter().zip(examples) {
        // `include!` accepts an expression, but not a statement.
        let code = code.trim_end().trim_end_matches(';');
        fs::write(out.join(file), code).expect("the directory is writable");
    }
}
