//! The opcodes of the binary protocol.

macro_rules! opcodes {
    ($($(#[$doc:meta])* $name:ident = $loud:literal $(, quiet $quiet:literal)?;)*) => {
        /// The operation of a request, with its quiet and normal forms merged. The numbers are the protocol's.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
        pub enum Opcode {
            $($(#[$doc])* $name,)*
        }

        impl Opcode {
            /// Returns the opcode with this number, and whether it is the quiet form.
            pub fn of_number(number: u8) -> Option<(Self, bool)> {
                match number {
                    $($loud => Some((Self::$name, false)), $($quiet => Some((Self::$name, true)),)?)*
                    _ => None,
                }
            }
        }
    };
}

opcodes! {
    /// The value of a key.
    Get = 0x00, quiet 0x09;
    /// Like [`Self::Get`], and the response includes the key.
    GetK = 0x0c, quiet 0x0d;
    /// The same as [`Self::Get`], with a new exptime.
    Gat = 0x1d, quiet 0x1e;
    /// The same as [`Self::GetK`], with a new exptime.
    GatK = 0x23, quiet 0x24;
    /// A new exptime; the answer has the item's flags.
    Touch = 0x1c;
    /// Store unconditionally.
    Set = 0x01, quiet 0x11;
    /// Store if the key has no item.
    Add = 0x02, quiet 0x12;
    /// Store if the key has an item.
    Replace = 0x03, quiet 0x13;
    /// Add bytes after the existing value.
    Append = 0x0e, quiet 0x19;
    /// Add bytes before the existing value.
    Prepend = 0x0f, quiet 0x1a;
    /// Remove.
    Delete = 0x04, quiet 0x14;
    /// Count up.
    Increment = 0x05, quiet 0x15;
    /// Count down, not below 0.
    Decrement = 0x06, quiet 0x16;
    /// Remove everything.
    Flush = 0x08, quiet 0x18;
    /// Do nothing. The response shows that all earlier requests have been answered.
    Noop = 0x0a;
    /// The server's version.
    Version = 0x0b;
    /// Statistics: an answer for each, then one that is empty.
    Stat = 0x10;
    /// Close.
    Quit = 0x07, quiet 0x17;
    /// List the SASL mechanisms.
    SaslList = 0x20;
    /// Log in.
    SaslAuth = 0x21;
    /// Continue a login.
    SaslStep = 0x22;
    /// The list of nodes. This opcode is an extension of Amazon ElastiCache.
    ConfigGet = 0x60;
}
