//! `-Z` with its sub-options: memcached's TLS as options of `memring serve`.
//!
//! Without `-Z` memcached reads them and speaks plain text; so does memring, and says so. Must not read the files.

use memring_server::config::TranslatedOption;

use super::UsageError;
use super::numbers::leading_integer;

/// Sub-options that have an effect here, with the option that they are.
const TRANSLATIONS: [(&str, &str); 6] = [
    ("ssl_chain_cert", "tls-cert"),
    ("ssl_key", "tls-key"),
    ("ssl_ca_cert", "tls-ca"),
    ("ssl_verify_mode", "tls-verify"),
    ("ssl_min_version", "tls-min-version"),
    ("ssl_ciphers", "tls-ciphers"),
];

/// What was said about TLS.
#[derive(Debug, Default)]
pub(super) struct TlsOptions {
    /// `-Z`, as it was written.
    pub(super) enabled: Option<String>,
    given: Vec<(&'static str, String)>,
}

impl TlsOptions {
    /// Whether a sub-option is one of these; then it is noted.
    pub(super) fn record(&mut self, name: &'static str, value: &str) -> bool {
        if !TRANSLATIONS.iter().any(|(known, _)| *known == name) {
            // Sessions are resumed without being asked.
            return name == "ssl_session_cache";
        }
        self.given.retain(|(earlier, _)| *earlier != name);
        self.given.push((name, value.to_owned()));
        true
    }

    /// What it means, and what the user should know.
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
                // The fourth, once, is about connections that negotiate again; TLS 1.3 has none.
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
