//! Finds test functions by scanning source files, without building them.

use std::fs;
use std::path::Path;

/// Returns the names of the test functions in one source file.
///
/// A test function follows `#[test]` or `#[tokio::test]`. The source must be formatted by rustfmt.
pub(crate) fn tests_in(source: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut is_test = false;
    for line in source.lines().map(str::trim_start) {
        is_test |= line == "#[test]" || line.starts_with("#[tokio::test");
        if let Some(name) = function_name(line).filter(|_| is_test) {
            names.push(name.to_owned());
            is_test = false;
        }
    }
    names
}

/// Returns the name of the function whose definition starts on `line`.
pub(crate) fn function_name(line: &str) -> Option<&str> {
    let line = line.strip_prefix("pub ").unwrap_or(line);
    let line = line.strip_prefix("async ").unwrap_or(line);
    line.strip_prefix("fn ")?.split(['(', '<']).next()
}

/// Returns the names of the test functions in a Rust file, or in all Rust files below a folder.
pub(crate) fn tests_under(path: &Path) -> Result<Vec<String>, String> {
    let unreadable = |error| format!("cannot read {}: {error}", path.display());
    if path.is_dir() {
        let mut names = Vec::new();
        for entry in fs::read_dir(path).map_err(unreadable)? {
            names.extend(tests_under(&entry.map_err(unreadable)?.path())?);
        }
        Ok(names)
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        Ok(tests_in(&fs::read_to_string(path).map_err(unreadable)?))
    } else {
        Ok(Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_functions_with_a_test_attribute_are_listed() {
        let source = [
            "fn helper() {}",
            "#[test]\n#[should_panic]\nfn plain() {}",
            "// #[test]\nfn commented_out() {}",
            "    #[tokio::test(flavor = \"multi_thread\")]\n    async fn nested() {}",
        ];
        assert_eq!(tests_in(&source.join("\n")), ["plain", "nested"]);
    }
}
