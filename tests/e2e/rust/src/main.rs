//! Every text-protocol call of two clients from crates.io, through each node: written through one, read through the
//! next. Run it as `memring-e2e async-memcached|memcache calls|flush ADDRESS ADDRESS ADDRESS`; ../calls/script.py
//! describes its output. It knows nothing of memring.

mod asynchronous;
mod blocking;
mod script;

use script::Script;
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut words = std::env::args().skip(1);
    let (library, mode) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let addresses: Vec<String> = words.collect();
    let mut script = Script::new(addresses);
    match (library.as_str(), mode.as_str()) {
        ("async-memcached", "calls") => script.run_and_recheck(asynchronous::calls, asynchronous::expired),
        ("async-memcached", "flush") => script.run(asynchronous::flush),
        ("memcache", "calls") => script.run_and_recheck(blocking::calls, blocking::expired),
        ("memcache", "flush") => script.run(blocking::flush),
        _ => {
            eprintln!("usage: memring-e2e async-memcached|memcache calls|flush ADDRESS…");
            return ExitCode::from(2);
        }
    }
    script.done()
}
