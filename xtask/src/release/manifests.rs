//! Checks that every manifest has the version and the public names of the workspace's `Cargo.toml`.

use std::fs;

use crate::workspace::Workspace;

/// The domain of the names that the owner has not chosen yet.
const PLACEHOLDER: &str = "example.org/";

#[derive(Debug)]
pub(crate) struct PublicNames {
    pub(crate) version: String,
    repository: String,
    image: String,
}

/// Checks the manifests of the working tree.
pub(crate) fn check(workspace: &Workspace) -> Result<(), String> {
    PublicNames::read(workspace)?.check_files(workspace)
}

impl PublicNames {
    pub(crate) fn read(workspace: &Workspace) -> Result<Self, String> {
        let manifest = read(workspace, "Cargo.toml")?.parse::<toml::Table>();
        let manifest = toml::Value::Table(manifest.map_err(|error| error.to_string())?);
        let text = |path: &str| {
            let value = path
                .split('.')
                .try_fold(&manifest, |table, key| table.get(key));
            let text = value.and_then(toml::Value::as_str).map(str::to_owned);
            text.ok_or_else(|| format!("Cargo.toml lacks {path}"))
        };

        Ok(Self {
            version: text("workspace.package.version")?,
            repository: text("workspace.package.repository")?,
            image: text("workspace.metadata.release.image")?,
        })
    }

    /// Returns each file with a text that it must contain.
    fn expected(&self) -> Vec<(&'static str, String)> {
        let Self {
            version,
            repository,
            image,
        } = self;
        let module = format!("{}/clients/go", repository.trim_start_matches("https://"));
        let (chart, container) = ("packaging/helm/rmd/Chart.yaml", "packaging/Containerfile");

        vec![
            ("clients/go/go.mod", format!("module {module}\n")),
            ("clients/go/example_test.go", format!("\"{module}\"")),
            ("clients/go/contender/main.go", format!("\"{module}\"")),
            ("docs/guides/http-locks.md", format!("go get {module}`")),
            ("docs/guides/http-locks.md", format!("\"{module}\"")),
            ("clients/java/pom.xml", format!("\n  <version>{version}<")),
            ("clients/java/pom.xml", format!("<url>{repository}<")),
            (
                "clients/node/package.json",
                format!("\"version\": \"{version}\""),
            ),
            (
                "clients/node/package.json",
                format!("\"git+{repository}.git\""),
            ),
            (
                "rm-python/pyproject.toml",
                format!("Repository = \"{repository}\""),
            ),
            (
                "rm-python/server/pyproject.toml",
                format!("Repository = \"{repository}\""),
            ),
            (chart, format!("\nversion: {version}\n")),
            (chart, format!("\nappVersion: {version}\n")),
            (chart, format!("\nhome: {repository}\n")),
            (chart, format!(" image: {image}\n")),
            (container, format!("image.source=\"{repository}\"")),
            (container, format!("image.version=\"{version}\"")),
            (container, format!("/library/rust:{}-", super::OLDEST_RUST)),
            ("CHANGELOG.md", format!("\n## {version}\n")),
        ]
    }

    pub(crate) fn check_files(&self, workspace: &Workspace) -> Result<(), String> {
        let mut faults = String::new();
        for (file, text) in self.expected() {
            if !read(workspace, file)?.contains(&text) {
                faults += &format!("\n  {file} must contain: {}", text.trim());
            }
        }

        if faults.is_empty() {
            return Ok(());
        }
        Err(format!("these files disagree with Cargo.toml:{faults}"))
    }

    /// Fails unless the tag `tag` may be published.
    pub(crate) fn check_tag(&self, tag: &str) -> Result<(), String> {
        if tag != format!("v{}", self.version) {
            return Err(format!(
                "the tag {tag} does not match the version {}",
                self.version
            ));
        }
        if self.repository.contains(PLACEHOLDER) || self.image.contains(PLACEHOLDER) {
            return Err("set the repository's address and the image's name in Cargo.toml".into());
        }
        Ok(())
    }
}

fn read(workspace: &Workspace, file: &str) -> Result<String, String> {
    let text = fs::read_to_string(workspace.root().join(file));
    text.map_err(|error| format!("cannot read {file}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(version: &str, repository: &str) -> PublicNames {
        PublicNames {
            version: version.into(),
            repository: repository.into(),
            image: "registry.test/rmd".into(),
        }
    }

    #[test]
    fn new_address_lists_the_files_to_change() {
        let workspace = Workspace::locate().unwrap();
        let renamed = names(env!("CARGO_PKG_VERSION"), "https://code.test/rm");
        let error = renamed.check_files(&workspace).unwrap_err();
        assert!(error.contains("go.mod must contain: module code.test/rm/clients/go"));
    }

    #[test]
    fn tag_needs_the_version_and_real_names() {
        assert_eq!(
            names("1.2.3", "https://code.test/rm").check_tag("v1.2.3"),
            Ok(())
        );
        assert!(
            names("1.2.3", "https://code.test/rm")
                .check_tag("v1.2.4")
                .is_err()
        );
        assert!(
            names("1.2.3", "https://example.org/rm")
                .check_tag("v1.2.3")
                .is_err()
        );
    }
}
