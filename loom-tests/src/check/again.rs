//! Builds the command that reruns a model, in this workspace or another.

use std::env;
use std::path::Path;

/// Returns the command that runs the model `name` under `engine`.
pub(super) fn command(engine: &str, name: &str) -> String {
    let package = env::var("CARGO_PKG_NAME").unwrap_or_default();
    let program = env::current_exe().unwrap_or_default();
    // The executable's path has the form `TARGET/PROFILE/deps/PROGRAM`.
    let profile = program.parent().and_then(Path::parent);
    let (Some(profile), Some(target)) = (profile, profile.and_then(Path::parent)) else {
        return format!("cargo xtask {engine} {name}");
    };
    if package.is_empty() || package == env!("CARGO_PKG_NAME") {
        return format!("cargo xtask {engine} {name}");
    }
    let here = env::current_dir().unwrap_or_default();
    let target = target.strip_prefix(&here).unwrap_or(target).display();
    let profile = match profile
        .file_name()
        .map(|name| name.to_string_lossy())
        .as_deref()
    {
        None | Some("debug") => String::new(),
        Some(profile) => format!(" --profile {profile}"),
    };
    format!(
        "RUSTFLAGS='--cfg rm_{engine}' CARGO_TARGET_DIR={target} cargo test{profile} --package {package} {name}"
    )
}
