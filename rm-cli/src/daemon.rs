//! [`Daemon`], the entry point of `rmd` and of daemons with custom resource types.

use std::process::ExitCode;

use rm_core::resource::ResourceType;
use rm_node::internal::TypeList;

use crate::io::runtime::block_on;
use crate::rmd;

/// The `rmd` daemon, which can be extended with custom resource types.
///
/// A `Daemon` is the complete program, including flags, configuration file, logging and signal
/// handling.
///
/// Requires the feature `cli` of `rm-net`.
///
/// # Examples
///
/// ```no_run
/// use std::process::ExitCode;
///
/// fn main() -> ExitCode {
///     rm_net::Daemon::new().run()
/// }
/// ```
///
/// To serve a custom resource type, register it first: `Daemon::new().register(MyType).run()`.
#[derive(Clone, Debug, Default)]
pub struct Daemon {
    types: TypeList,
}

impl Daemon {
    /// Creates a daemon with only the built-in resource types.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Registers a resource type in addition to the built-in types.
    ///
    /// # Panics
    ///
    /// Panics if the type's [ID](ResourceType::ID) is reserved or already registered, or if its
    /// [epochs](ResourceType::opening) overlap.
    #[must_use]
    pub fn register<T: ResourceType>(mut self, resource_type: T) -> Self {
        self.types.register(resource_type);
        self
    }

    /// Parses the process's arguments, runs the server until a signal stops it, and returns the
    /// exit code.
    #[must_use]
    pub fn run(self) -> ExitCode {
        let (told, output) = match rmd::settings() {
            Ok(told) => told,
            Err(exit) => return exit.into(),
        };
        rm_node::internal::fix_heap_thresholds();
        // Sessions run on their own threads. One thread is enough for signals and HTTP.
        output.finish(block_on(rmd::run(told, self.types, output)))
    }
}
