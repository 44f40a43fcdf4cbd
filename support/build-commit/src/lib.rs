//! Finds the commit from which memring is built. This crate must not know where it is shown.
//!
//! This is a macro because a build script would recompile every target of its package after each commit. A macro
//! recompiles only the crate that calls it, which is the `main` function of the binary.

mod checkout;

use std::env;
use std::path::PathBuf;

use proc_macro::TokenStream;

use self::checkout::Checkout;

/// Names the commit where there is no checkout, as in the build of an image.
const VARIABLE: &str = "BUILD_MEMRING_COMMIT";

/// git abbreviates a commit to no fewer digits by default.
const DIGITS_MIN: usize = 7;

/// A fixed length gives a commit the same name in every clone.
const DIGITS_SHOWN: usize = 12;

/// Expands to an `Option<&'static str>`: the commit in `BUILD_MEMRING_COMMIT`, or else that of the workspace's checkout.
/// The calling package must lie directly below the workspace.
#[proc_macro]
pub fn commit(_input: TokenStream) -> TokenStream {
    // cargo compiles the caller again when a variable or a file that it has read changes.
    let mut inputs = format!("const _: Option<&str> = option_env!({VARIABLE:?});");

    let commit = if let Some(given) = env::var_os(VARIABLE).filter(|given| !given.is_empty()) {
        let commit = abbreviate(&given.to_string_lossy());
        assert!(commit.is_some(), "{VARIABLE}={given:?}: expected at least {DIGITS_MIN} hexadecimal digits");
        commit
    } else {
        let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it"));
        let checkout = Checkout::at(&package.join(".."));
        inputs.extend(checkout.head_files().iter().map(|file| format!("const _: &[u8] = include_bytes!({file:?});")));
        checkout.head().as_deref().and_then(abbreviate)
    };

    format!("{{ {inputs} {commit:?} }}").parse().expect("a block")
}

fn abbreviate(commit: &str) -> Option<String> {
    let is_valid = commit.len() >= DIGITS_MIN && commit.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_valid.then(|| commit[..commit.len().min(DIGITS_SHOWN)].to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::abbreviate;

    #[test]
    fn a_commit_has_seven_to_twelve_hexadecimal_digits() {
        assert_eq!(abbreviate("0123456789ABCDEF").as_deref(), Some("0123456789ab"));
        assert_eq!(abbreviate("0123456").as_deref(), Some("0123456"));
        assert_eq!(abbreviate("012345"), None);
        assert_eq!(abbreviate("refs/heads/main"), None);
    }
}
