//! [`Daemon`], the entry point of `rmd` and of daemons with custom resource types.

use std::process::ExitCode;

use rm_core::resource::ResourceType;
use rm_node::internal::TypeList;
use tokio::runtime::Runtime;

use crate::io::runtime::one_thread;
use crate::rmd;

/// The daemon `rmd`, with the resource types that it is to know: the whole of it is one line of `main`.
///
/// ```no_run
/// # use std::process::ExitCode;
/// fn main() -> ExitCode {
///     rm_net::Daemon::new().run()
/// }
/// ```
///
/// A type of your own takes one more: `Daemon::new().register(MyType).run()`.
#[derive(Clone, Debug, Default)]
pub struct Daemon {
    types: TypeList,
}

impl Daemon {
    /// The daemon as it comes.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// One more resource type, beside those that this project brings.
    ///
    /// # Panics
    /// If a registered type has the same number.
    #[must_use]
    pub fn register<T: ResourceType>(mut self, resource_type: T) -> Self {
        self.types.register(resource_type);
        self
    }

    /// Runs with the flags of the process until a signal ends it.
    #[must_use]
    pub fn run(self) -> ExitCode {
        let (told, output) = match rmd::settings() {
            Ok(told) => told,
            Err(exit) => return exit.into(),
        };
        let serve = |runtime: Runtime| runtime.block_on(rmd::run(told, self.types, output));
        // Sessions have threads of their own; signals and HTTP need no more than this one.
        output.finish("rmd", one_thread().and_then(serve))
    }
}
