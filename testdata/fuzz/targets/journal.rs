#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| mews_fuzz::journal::check_input(input));
