//! Translates `-Z` and its sub-options into the TLS options of `memring serve`.
//!
//! Without `-Z`, memcached accepts the sub-options and uses plaintext. So does memring, with a warning.

use memring_daemon::config::TranslatedOption;

use super::UsageError;
use super::numbers::leading_integer;

/// The supported sub-options, each with the corresponding option of `memring serve`.
const TRANSLATIONS: [(&str, &str); 6] = [
    ("ssl_chain_cert", "tls-cert"),
    ("ssl_key", "tls-key"),
    ("ssl_ca_cert", "tls-ca"),
    ("ssl_verify_mode", "tls-verify"),
    ("ssl_min_version", "tls-min-version"),
    ("ssl_ciphers", "tls-ciphers"),
];

#[derive(Debug, Default)]
pub(super) struct TlsOptions {
    /// `-Z`, as it was written.
    pub(super) enabled: Option<String>,
    given: Vec<(&'static str, String)>,
}

impl TlsOptions {
    /// Records a sub-option if it is a supported TLS one, and returns whether it is.
    pub(super) fn record(&mut self, name: &'static str, value: &str) -> bool {
        if !TRANSLATIONS.iter().any(|(known, _)| *known == name) {
            // Session resumption is always on.
            return name == "ssl_session_cache";
        }
        self.given.retain(|(earlier, _)| *earlier != name);
        self.given.push((name, value.to_owned()));
        true
    }

    /// Returns the equivalent options of `memring serve`, and any warnings.
    pub(super) fn options(&self) -> Result<(Vec<TranslatedOption>, Vec<String>), UsageError> {
        let written = |name: &str, value: &str| format!("-o {name}={value}");
        let Some(enabled) = &self.enabled else {
            let names: Vec<&str> = self.given.iter().map(|(name, _)| *name).collect();
            let warning = (!names.is_empty()).then(|| format!("-o {}: no TLS without -Z", names.join(", ")));
            return Ok((Vec::new(), warning.into_iter().collect()));
        };
        if !self.given.iter().any(|(name, _)| *name == "ssl_chain_cert") {
            return Err(UsageError::value(format!("{enabled}: -o ssl_chain_cert=FILE is missing")));
        }
        let (mut options, mut warnings) = (Vec::new(), Vec::new());
        for (name, value) in &self.given {
            let number = leading_integer(value, 10).number;
            let translated = match (*name, number) {
                ("ssl_verify_mode", 0) => "none",
                ("ssl_verify_mode", 1) => "request",
                // Mode 3, "once", concerns renegotiation, which TLS 1.3 does not have.
                ("ssl_verify_mode", _) => "require",
                ("ssl_min_version", 3) => "1.3",
                ("ssl_min_version", _) => {
                    if number < 2 {
                        warnings.push(format!("{}: memring speaks TLS 1.2 and 1.3", written(name, value)));
                    }
                    "1.2"
                }
                _ => value,
            };
            let option = TRANSLATIONS.iter().find(|(known, _)| known == name).map_or("", |(_, option)| option);
            options.push(TranslatedOption { option, value: translated.to_owned(), argument: written(name, value) });
        }
        Ok((options, warnings))
    }
}
