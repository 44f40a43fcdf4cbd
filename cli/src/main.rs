//! The `memring` binary. Its code is in the library, which cargo compiles without waiting for the optimised crates.

use std::{panic, process};

fn main() -> process::ExitCode {
    if cfg!(panic = "unwind") {
        abort_on_panic();
    }
    memring_cli::main(memring_commit::commit!())
}

/// The profile of `make run` and the tests unwinds. A node that has lost a thread must still end, as in a release.
fn abort_on_panic() {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        print(info);
        process::abort();
    }));
}
