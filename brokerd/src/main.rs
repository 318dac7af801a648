//! The `brokerd` program. Only chooses the allocator. Any other code here would compile the generic code that it calls
//! a second time.

use std::process::ExitCode;

/// Chosen by measurement: docs/contributing/decisions/0010. Freed memory returns to the system within seconds.
#[cfg(not(target_env = "musl"))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    brokerd_node::program::run()
}
