#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| mews_fuzz::aws_chunked::check_input(input));
