//! Tests of how `rmctl lock` and `rmctl op run` stop the work of their command.

mod background;
mod descendants;
mod endings;
mod interrupted;
mod killed;
mod like_flock;
mod service_manager;
mod sessions;
mod terminal;
