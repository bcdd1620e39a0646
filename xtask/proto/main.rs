//! Generates the Rust wire types from the schemas in `rm-net/proto`.
//!
//! The generated files are committed, so building the product needs neither this task nor a
//! protobuf compiler. The compiler used here is a pure Rust crate. A test fails if a committed file
//! does not match its schema.
//!
//! The generator is a package of its own, so that the other tasks do not wait for its dependencies.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs};

/// Each schema and the file generated from it.
const SCHEMAS: [(&str, &str); 3] = [
    ("rm-net/proto/rm.proto", "rm-net/wire/src/generated.rs"),
    (
        "rm-net/proto/etcd.proto",
        "rm-net/node/src/etcd/generated.rs",
    ),
    (
        "rm-net/proto/objects.proto",
        "rm-net/node/src/objects/generated.rs",
    ),
];

fn main() -> ExitCode {
    let check = env::args().any(|arg| arg == "--check");
    match run(check) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("error: {reason}");
            ExitCode::FAILURE
        }
    }
}

/// Regenerates the files. With `check`, only verifies that the committed files are up to date.
fn run(check: bool) -> Result<(), String> {
    for (schema, generated) in SCHEMAS {
        let path = root().join(generated);
        let fresh = generate(schema)?;
        let unusable = |error| format!("{}: {error}", path.display());
        if !check {
            fs::write(&path, fresh).map_err(unusable)?;
        } else if fs::read_to_string(&path).map_err(unusable)? != fresh {
            return Err(format!(
                "{generated} does not match {schema}; run `cargo xtask proto`"
            ));
        }
    }
    Ok(())
}

fn generate(name: &str) -> Result<String, String> {
    let schema = root().join(name);
    let folder = schema.parent().unwrap_or(Path::new("."));
    let descriptors =
        protox::compile([&schema], [folder]).map_err(|error| format!("{name}: {error}"))?;
    let mut config = prost_build::Config::new();
    // Use `Bytes` fields, which share the frame's buffer instead of copying it.
    config.bytes(["."]);
    let modules = descriptors
        .file
        .into_iter()
        .map(|file| {
            (
                prost_build::Module::from_protobuf_package_name(file.package()),
                file,
            )
        })
        .collect();
    let files = config
        .generate(modules)
        .map_err(|error| format!("{name}: {error}"))?;
    let code: String = files.into_values().collect();
    let file = name.trim_start_matches("rm-net/");
    Ok(format!(
        "// Made from {file} by `cargo xtask proto`: edit that instead.\n\n{code}"
    ))
}

/// Returns the workspace root.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

#[cfg(test)]
mod tests {
    #[test]
    fn generated_files_match_the_schemas() {
        assert_eq!(super::run(true), Ok(()));
    }
}
