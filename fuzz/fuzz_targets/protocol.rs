//! A client's byte stream. The first byte chooses the size of the reads.

#![no_main]

#[path = "../../crates/ciqadamq-protocol/tests/protocol/echo.rs"]
mod echo;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    if let Some((&read_len, input)) = data.split_first() {
        echo::check(input, &[usize::from(read_len) + 1]);
    }
});
