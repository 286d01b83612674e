//! The `ciqadamq` program.

mod allocator;

fn main() -> std::process::ExitCode {
    ciqadamq::run()
}
