#![no_main]
#![expect(missing_docs, reason = "a fuzzer entry point")]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| rm_fuzz::session::run(bytes));
