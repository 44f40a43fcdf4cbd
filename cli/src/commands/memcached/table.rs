//! The table of memcached's options: their syntax, and whether memring supports them. `translate` interprets their
//! values.

#[derive(Debug)]
pub(super) struct OptionRow {
    /// The short flag, which every memcached option has. The code identifies options by it.
    pub(super) letter: char,
    /// Its long flag without the dashes; empty if it has none.
    pub(super) long: &'static str,
    pub(super) arity: Arity,
    pub(super) support: Support,
    /// One line of help.
    pub(super) help: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Arity {
    Nothing,
    /// No value after the short flag. The long flag may have one after `=`, which is ignored.
    Optional,
    /// A required value, with its placeholder for the help.
    Value(&'static str),
}

/// Whether an option has an effect in memring.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Support {
    Supported,
    Ignored,
}

use Arity::{Nothing, Optional, Value};
use Support::{Ignored, Supported};

#[rustfmt::skip]
pub(super) const ROWS: &[OptionRow] = &[
    row('p', "port", Value("NUMBER"), Supported, "TCP port; -1 for any free port [11211]"),
    row('l', "listen", Value("ADDRESS[:PORT],…"), Supported, "addresses to listen on; can be repeated [all addresses]"),
    row('s', "unix-socket", Value("FILE"), Supported, "Unix socket, instead of TCP"),
    row('a', "unix-mask", Value("MODE"), Supported, "permissions of the Unix socket, in octal [700]"),
    row('m', "memory-limit", Value("NUMBER"), Supported, "memory for items in megabytes [64]"),
    row('I', "max-item-size", Value("SIZE"), Supported, "largest item in bytes, or with k or m; up to 1024m and half of -m [1m]"),
    row('M', "disable-evictions", Nothing, Supported, "return an error when memory is full, instead of evicting items"),
    row('e', "memory-file", Value("FILE"), Supported, "keep the items across a graceful restart, in the directory FILE.memring"),
    row('c', "conn-limit", Value("NUMBER"), Supported, "maximum number of client connections [1024]"),
    row('b', "listen-backlog", Value("NUMBER"), Supported, "maximum number of connections waiting to be accepted [1024]"),
    row('t', "threads", Value("NUMBER"), Supported, "number of worker threads [4]"),
    row('Y', "auth-file", Value("FILE"), Supported, "require authentication against the user:password lines in this file"),
    row('S', "enable-sasl", Nothing, Supported, "require SASL authentication; users are in the file MEMCACHED_SASL_PWDB or -Y"),
    row('B', "protocol", Value("NAME"), Supported, "client protocol: auto, ascii or binary [auto]"),
    row('A', "enable-shutdown", Nothing, Supported, "let clients stop the server with the shutdown command"),
    row('F', "disable-flush-all", Nothing, Supported, "reject the flush_all command"),
    row('X', "disable-dumping", Nothing, Supported, "reject commands that list keys"),
    row('W', "disable-watch", Nothing, Supported, "reject the watch command"),
    row('o', "extended", Value("NAME[=VALUE],…"), Supported, "sub-options; those that are not listed below have an effect"),
    row('d', "daemon", Nothing, Supported, "run in the background; the command exits once the server listens or has failed"),
    row('u', "user", Value("NAME"), Supported, "if started as root, run as this user (a name or a number)"),
    row('P', "pidfile", Value("FILE"), Supported, "write the process id to this file while the server runs, also without -d"),
    row('v', "verbose", Optional, Supported, "log more; -vv logs much more"),
    row('h', "help", Nothing, Supported, "show this help"),
    row('i', "license", Nothing, Supported, "show the license"),
    row('V', "version", Nothing, Supported, "show the version"),
    row('U', "udp-port", Value("NUMBER"), Ignored, "not supported (UDP amplifies attacks); without -p it sets the TCP port"),
    row('R', "max-reqs-per-event", Value("NUMBER"), Ignored, "memring has its own limit of requests per client and event"),
    row('f', "slab-growth-factor", Value("FACTOR"), Ignored, "memring has no slabs"),
    row('n', "slab-min-size", Value("BYTES"), Ignored, "memring has no slabs"),
    row('k', "lock-memory", Nothing, Ignored, "memring does not lock memory"),
    row('L', "enable-largepages", Nothing, Ignored, "the operating system manages large pages"),
    row('r', "enable-coredumps", Nothing, Ignored, "set the size of core files with ulimit -c"),
    row('C', "disable-cas", Nothing, Ignored, "every item has a cas value, because replication needs it"),
    row('D', "", Value("CHARACTER"), Ignored, "stats detail always uses a colon; memring top --usage needs no option"),
    row('N', "napi-ids", Value("NUMBER"), Ignored, "memring assigns connections to its threads round-robin"),
    row('Z', "enable-ssl", Nothing, Supported, "enable TLS with -o ssl_chain_cert=FILE,ssl_key=FILE"),
];

const fn row(letter: char, long: &'static str, arity: Arity, support: Support, help: &'static str) -> OptionRow {
    OptionRow { letter, long, arity, support, help }
}
