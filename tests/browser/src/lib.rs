//! Browser tests of the `rmd` web page. All code is in `tests/`.
