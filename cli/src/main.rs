//! The `memring` binary. Its code is in the library, which cargo compiles without waiting for the optimised crates.

fn main() -> std::process::ExitCode {
    memring_cli::main(memring_commit::commit!())
}
