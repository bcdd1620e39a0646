//! Process input and output: exit codes, printing, signals, standard input and text files.

pub(crate) mod escape;
pub(crate) mod exit;
pub(crate) mod inherited;
pub(crate) mod output;
pub(crate) mod runtime;
pub(crate) mod shell;
pub(crate) mod signals;
pub(crate) mod stdin;
pub(crate) mod text_file;
