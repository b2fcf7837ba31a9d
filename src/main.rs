//! The `rookery` binary.

use std::process::ExitCode;

/// mimalloc returns freed memory promptly, and makes cross-thread frees cheap. Messages often cross threads.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    rookery::run::main(&rookery::release())
}
