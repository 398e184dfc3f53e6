#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| mews_fuzz::wire::check_input(input));
